//! The reconciler's in-memory copy of the ledger. Turns each status update into a numbered report.
//! Every mutation returns the ledger changes that persist it.

use super::pod::{self, merge_container_statuses};
use crate::ledger::{Change, Contents, StopReason, TaskRecord};
use bramble_core::model::{
    Assignment, ContainerStatus, HeldDevice, ProbeReport, Resources, SizeReport, TaskId, TaskState,
    TaskStatus, qualified_name,
};
use bramble_protocol::message::StatusKey;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum length of a report's message in bytes. Registry and kernel errors can be long.
const MESSAGE_BYTES_MAX: usize = 2048;

/// A status update that has no sequence number yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StatusUpdate {
    pub message: String,
    pub exit_code: Option<i32>,
    pub reason: Option<bramble_core::model::ExitReason>,
    /// Replaces the known value; `None` keeps it.
    pub healthy: Option<bool>,
    pub ip: Option<String>,
    pub probes: Option<ProbeReport>,
    pub running_since_ms: Option<u64>,
    /// For a pod, the containers whose state changed.
    pub containers: Vec<ContainerStatus>,
    pub size: Option<SizeReport>,
    pub last_output: String,
    pub executor_updates: Vec<bramble_core::model::ExecutorUpdate>,
    pub image_digests: BTreeMap<String, String>,
}

/// A numbered report, the older reports that it replaces, and the ledger changes for both.
pub(super) struct Report {
    pub status: TaskStatus,
    pub superseded: Vec<StatusKey>,
    pub changes: Vec<Change>,
}

/// Resources allocated to assignments, used to compute offers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allocated {
    pub generation: u64,
    pub used: Resources,
    /// Host ports, in no particular order.
    pub ports: Vec<u16>,
    /// Whether one of the tasks needs a lease.
    pub leased: bool,
    /// Devices, in no particular order.
    pub devices: Vec<HeldDevice>,
    /// The fully qualified names of the tasks' images.
    pub images: BTreeSet<String>,
}

pub(super) struct TaskTable {
    pub generation: u64,
    pub assignments: BTreeMap<TaskId, Arc<Assignment>>,
    pub records: BTreeMap<TaskId, TaskRecord>,
    /// Reports that are not acknowledged yet, oldest first.
    unacknowledged: BTreeMap<TaskId, Vec<(u32, TaskState)>>,
    boot_id: String,
}

impl TaskTable {
    pub(super) fn new(contents: &Contents, boot_id: String) -> Self {
        let mut unacknowledged: BTreeMap<TaskId, Vec<(u32, TaskState)>> = BTreeMap::new();
        for (key, status) in &contents.statuses {
            let reports = unacknowledged.entry(key.task_id.clone()).or_default();
            reports.push((key.sequence, status.state));
        }
        Self {
            generation: contents.generation,
            assignments: contents.assignments.clone(),
            records: contents.records.clone(),
            unacknowledged,
            boot_id,
        }
    }

    pub(super) fn boot_id(&self) -> &str {
        &self.boot_id
    }

    /// Returns the allocated resources. An exited task counts until the cluster removes its
    /// assignment, to match the master's accounting.
    pub(super) fn allocated(&self) -> Allocated {
        let used = self
            .assignments
            .values()
            .fold(Resources::default(), |sum, a| sum.plus(&a.spec.resources));
        let ports = self.assignments.values().flat_map(|a| a.spec.host_ports.clone()).collect();
        let leased = self.assignments.values().any(|a| a.spec.disconnect.needs_lease());
        let devices = self.assignments.values().flat_map(|a| &a.spec.devices);
        let devices = devices.map(|device| device.held.clone()).collect();
        let specs = self.assignments.values().map(|a| &a.spec);
        let specs =
            specs.flat_map(|spec| spec.pod.iter().map(|container| &container.spec).chain([spec]));
        let images = specs.filter_map(|spec| Some(qualified_name(&spec.image.as_ref()?.reference)));
        let images = images.collect();
        Allocated { generation: self.generation, used, ports, leased, devices, images }
    }

    /// Returns the ledger changes for a new assignment set. They must be written before `apply`.
    pub(super) fn changes_of(
        &self,
        generation: u64,
        put: &[Arc<Assignment>],
        remove: &[TaskId],
    ) -> Vec<Change> {
        let mut changes = Vec::with_capacity(put.len() + remove.len() + 1);
        changes.extend(put.iter().cloned().map(Change::PutAssignment));
        changes.extend(remove.iter().cloned().map(Change::RemoveAssignment));
        if generation != self.generation {
            changes.push(Change::Generation(generation));
        }
        changes
    }

    /// Returns records for the tasks that the leader has reports from, but that this node does not
    /// know. They must be written with the assignments: after a crash, such a task would otherwise
    /// count as new, and the leader would ignore its reports as outdated.
    pub(super) fn missing_records(&self, reported: &BTreeMap<TaskId, u32>) -> Vec<Change> {
        let unknown = reported.iter().filter(|(id, _)| !self.records.contains_key(*id));
        let running = TaskRecord { state: TaskState::Running, ..Self::new_record(&self.boot_id) };
        let record = |sequence| TaskRecord { sequence, ..running.clone() };
        unknown.map(|(id, sequence)| Change::PutRecord(id.clone(), record(*sequence))).collect()
    }

    /// Applies a new assignment set that has been persisted.
    pub(super) fn apply(&mut self, generation: u64, put: Vec<Arc<Assignment>>, remove: &[TaskId]) {
        self.generation = generation;
        for assignment in put {
            self.assignments.insert(assignment.task_id.clone(), assignment);
        }
        for id in remove {
            self.assignments.remove(id);
        }
    }

    /// Ensures that a task's next report is numbered after `sequence`. Returns whether the task was
    /// known.
    pub(super) fn continue_after(&mut self, id: &TaskId, sequence: u32) -> bool {
        let has_record = self.records.contains_key(id);
        let record =
            self.records.entry(id.clone()).or_insert_with(|| Self::new_record(&self.boot_id));
        record.sequence = record.sequence.max(sequence);
        has_record
    }

    fn new_record(boot_id: &str) -> TaskRecord {
        TaskRecord {
            sequence: 0,
            state: TaskState::Staging,
            healthy: None,
            ip: None,
            running_since_ms: None,
            boot_id: boot_id.into(),
            stop_reason: None,
            probes: None,
            containers: Vec::new(),
            size: None,
            ran: false,
            restarts: 0,
            last_exit: String::new(),
            image_digests: <_>::default(),
        }
    }

    /// Creates the task's next numbered report. Returns `None` after a terminal status, which no
    /// report may follow.
    pub(super) fn report(
        &mut self,
        id: &TaskId,
        state: TaskState,
        update: StatusUpdate,
    ) -> Option<Report> {
        let record =
            self.records.entry(id.clone()).or_insert_with(|| Self::new_record(&self.boot_id));
        if record.state.is_terminal() {
            return None;
        }
        record.sequence += 1;
        record.state = state;
        record.ran |= state == TaskState::Running;
        record.boot_id.clone_from(&self.boot_id);
        record.healthy = update.healthy.or(record.healthy);
        record.probes = update.probes.or(record.probes.take());
        record.size = update.size.or(record.size.take());
        // A later report may supersede this one before it is sent.
        record.image_digests.extend(update.image_digests);
        record.ip = update.ip.or(record.ip.take());
        record.running_since_ms = update.running_since_ms.or(record.running_since_ms);
        let pod = self.assignments.get(id).map_or(&[][..], |task| &task.spec.pod);
        let message = if update.message.is_empty() && !state.is_terminal() {
            restart_message(record)
        } else {
            truncate_message(update.message)
        };
        if state.is_terminal() {
            record.last_exit.clone_from(&message);
        }
        record.containers =
            merge_container_statuses(&record.containers, pod, &update.containers, state, &message);
        for container in &mut record.containers {
            container.message = truncate_message(std::mem::take(&mut container.message));
        }
        let status = TaskStatus {
            task_id: id.clone(),
            sequence: record.sequence,
            state,
            message,
            healthy: record.healthy,
            ip: record.ip.clone(),
            exit_code: update.exit_code,
            probes: record.probes.clone(),
            containers: record.containers.clone(),
            size: record.size.clone(),
            restarts: record.restarts,
            last_output: update.last_output,
            executor_updates: update.executor_updates,
            reason: update.reason,
            image_digests: record.image_digests.clone(),
        };
        let mut changes = vec![Change::PutRecord(id.clone(), record.clone())];
        let superseded = self.supersede(&status);
        changes.extend(superseded.iter().cloned().map(Change::RemoveStatus));
        changes.push(Change::PutStatus(status.clone()));
        Some(Report { status, superseded, changes })
    }

    /// Returns whether a task's terminal status is still unacknowledged.
    pub(super) fn has_unacknowledged_exit(&self, id: &TaskId) -> bool {
        let reports = self.unacknowledged.get(id);
        reports.is_some_and(|all| all.iter().any(|(_, state)| state.is_terminal()))
    }

    /// Withdraws a task's terminal status because the task is restarting. Returns `None` if the
    /// task has not exited.
    pub(super) fn withdraw_exit(&mut self, id: &TaskId) -> Option<Report> {
        let record = self.records.get_mut(id).filter(|record| record.state.is_terminal())?;
        record.state = TaskState::Staging;
        record.healthy = None;
        record.ip = None;
        record.running_since_ms = None;
        record.stop_reason = None;
        record.probes = None;
        record.containers.clear();
        record.restarts = record.restarts.saturating_add(1);
        // Drop all unacknowledged reports from the previous run.
        let old = self.unacknowledged.remove(id).unwrap_or_default();
        let key = |(sequence, _)| StatusKey { task_id: id.clone(), sequence };
        let old: Vec<StatusKey> = old.into_iter().map(key).collect();
        let mut report = self.report(id, TaskState::Staging, StatusUpdate::default())?;
        report.changes.extend(old.iter().cloned().map(Change::RemoveStatus));
        report.superseded.extend(old);
        Some(report)
    }

    /// Returns whether a pod's container states or health differ from the last report.
    pub(super) fn pod_status_changed(
        &self,
        id: &TaskId,
        containers: &[ContainerStatus],
        healthy: Option<bool>,
    ) -> bool {
        self.records.get(id).is_none_or(|record| {
            let reported = &record.containers;
            let merged = merge_container_statuses(reported, &[], containers, record.state, "");
            merged != *reported || healthy.is_some() && healthy != record.healthy
        })
    }

    /// Returns the IDs under which a task has files on this node, including those of pod
    /// containers.
    pub(super) fn artifact_ids(&self, id: &TaskId) -> Vec<TaskId> {
        let assignment = self.assignments.get(id);
        assignment.map_or(vec![id.clone()], |task| pod::task_ids(task).cloned().collect())
    }

    /// Returns the IDs of all assigned tasks, including pod containers.
    pub(super) fn assigned_ids(&self) -> BTreeSet<TaskId> {
        self.assignments.values().flat_map(|task| pod::task_ids(task)).cloned().collect()
    }

    /// Drops superseded reports, so that the backlog stays small during a long master outage. A
    /// `Running` report is retained alongside the terminal status, because the cluster shows both.
    fn supersede(&mut self, status: &TaskStatus) -> Vec<StatusKey> {
        let reports = self.unacknowledged.entry(status.task_id.clone()).or_default();
        let is_superseded =
            |old: TaskState| old != TaskState::Running || !status.state.is_terminal();
        let (superseded, mut retained): (Vec<_>, Vec<_>) =
            reports.iter().partition(|(_, old)| is_superseded(*old));
        retained.push((status.sequence, status.state));
        *reports = retained;
        let key = |(sequence, _)| StatusKey { task_id: status.task_id.clone(), sequence };
        superseded.into_iter().map(key).collect()
    }

    /// Drops reports that the master has committed. Returns the keys of those that were still
    /// pending.
    pub(super) fn acknowledge(&mut self, keys: Vec<StatusKey>) -> Vec<StatusKey> {
        let remove_pending = |key: &StatusKey| {
            let reports = self.unacknowledged.get_mut(&key.task_id)?;
            let at = reports.iter().position(|(sequence, _)| *sequence == key.sequence)?;
            reports.remove(at);
            if reports.is_empty() {
                self.unacknowledged.remove(&key.task_id);
            }
            Some(())
        };
        let mut remove_pending = remove_pending;
        keys.into_iter().filter(|key| remove_pending(key).is_some()).collect()
    }

    /// Remembers why a task is being stopped.
    pub(super) fn record_stop_reason(&mut self, id: &TaskId, reason: &StopReason) -> Vec<Change> {
        let Some(record) = self.records.get_mut(id) else {
            return Vec::new();
        };
        record.stop_reason = Some(reason.clone());
        vec![Change::PutRecord(id.clone(), record.clone())]
    }

    /// Drops all state for a task. Returns the keys of its obsolete reports and the ledger changes.
    pub(super) fn forget(&mut self, id: &TaskId) -> (Vec<StatusKey>, Vec<Change>) {
        self.records.remove(id);
        let keys: Vec<StatusKey> = self
            .unacknowledged
            .remove(id)
            .into_iter()
            .flatten()
            .map(|(sequence, _)| StatusKey { task_id: id.clone(), sequence })
            .collect();
        let mut changes = vec![Change::RemoveRecord(id.clone())];
        changes.extend(keys.iter().cloned().map(Change::RemoveStatus));
        (keys, changes)
    }
}

/// Returns the status message for a task that the agent has restarted locally.
fn restart_message(record: &TaskRecord) -> String {
    match record.restarts {
        0 => String::new(),
        times => truncate_message(format!(
            "restarted locally {times}x while no master was reachable; last exit: {}",
            record.last_exit
        )),
    }
}

fn truncate_message(mut message: String) -> String {
    if message.len() > MESSAGE_BYTES_MAX {
        let mut end = MESSAGE_BYTES_MAX;
        while !message.is_char_boundary(end) {
            end -= 1;
        }
        message.truncate(end);
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::assignment;
    use TaskState::{Failed, Killed, Running, Staging, Starting};

    fn table() -> TaskTable {
        TaskTable::new(&Contents::default(), "boot".into())
    }

    #[test]
    fn newer_reports_supersede_older_ones_except_running_before_an_exit() {
        type Case = (&'static [TaskState], &'static [(u32, TaskState)]);
        let cases: [Case; 5] = [
            (&[Staging, Staging], &[(2, Staging)]),
            (&[Staging, Starting, Running], &[(3, Running)]),
            (&[Starting, Running, Running], &[(3, Running)]),
            (&[Starting, Failed], &[(2, Failed)]),
            (&[Starting, Running, Killed], &[(2, Running), (3, Killed)]),
        ];
        let id = TaskId::new("a");
        for (states, expected) in cases {
            let mut table = table();
            for state in states {
                table
                    .report(&id, *state, StatusUpdate::default())
                    .expect("the task is not terminal");
            }
            assert_eq!(table.unacknowledged[&id], expected, "{states:?}");
        }
    }

    #[test]
    fn no_report_follows_a_terminal_status() {
        let (mut table, id) = (table(), TaskId::new("a"));
        assert!(table.report(&id, Killed, StatusUpdate::default()).is_some());
        assert!(table.report(&id, Running, StatusUpdate::default()).is_none());
        assert_eq!(table.records[&id].state, Killed);
    }

    #[test]
    fn only_acknowledged_reports_are_dropped() {
        let (mut table, id) = (table(), TaskId::new("a"));
        table.report(&id, Running, StatusUpdate::default());
        table.report(&id, Killed, StatusUpdate::default());
        let key = |sequence| StatusKey { task_id: TaskId::new("a"), sequence };
        assert_eq!(table.acknowledge(vec![key(1), key(1), key(9)]), [key(1)]);
        assert_eq!(table.acknowledge(vec![key(2)]), [key(2)]);
        assert!(table.unacknowledged.is_empty());
    }

    #[test]
    fn known_fields_carry_over_to_later_reports() {
        let (mut table, id) = (table(), TaskId::new("a"));
        let ip = Some("10.0.0.2".to_string());
        table.report(&id, Running, StatusUpdate { ip: ip.clone(), ..StatusUpdate::default() });
        let healthy = StatusUpdate { healthy: Some(true), ..StatusUpdate::default() };
        let report = table.report(&id, Running, healthy).expect("runs");
        assert_eq!((report.status.ip, report.status.healthy), (ip, Some(true)));
        assert_eq!(report.superseded.len(), 1);
    }

    #[test]
    fn allocated_sums_the_resources_of_assignments() {
        let mut table = table();
        let mut second = assignment("b", false);
        second.spec.host_ports = vec![31_000];
        table.apply(3, vec![Arc::new(assignment("a", true)), Arc::new(second)], &[]);
        let allocated = table.allocated();
        assert_eq!(
            (allocated.generation, allocated.used.cpus_milli, allocated.ports),
            (3, 200, vec![31_000])
        );
        table.apply(4, vec![], &[TaskId::new("b")]);
        assert_eq!(table.allocated().used.cpus_milli, 100);
    }

    #[test]
    fn long_messages_are_truncated_at_a_character_boundary() {
        let text = truncate_message("ä".repeat(MESSAGE_BYTES_MAX));
        assert_eq!(text.len(), MESSAGE_BYTES_MAX);
        assert_eq!(truncate_message(format!("x{text}")).len(), MESSAGE_BYTES_MAX - 1);
    }
}
