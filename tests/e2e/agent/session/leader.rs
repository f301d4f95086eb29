//! A scripted leader that accepts sessions, sends assignments, reads statuses and opens streams.

use super::fixture::Fixture;
use crate::agent::{Outcome, text};
use bramble_core::model::{Assignment, TaskId, TaskState, TaskStatus};
use bramble_net::{Endpoint, Link, read_frame, write_frame};
use bramble_protocol::message::{
    AssignmentSet, StatusKey, StreamReply, StreamRequest, ToAgent, ToMaster,
};
use quinn::{RecvStream, SendStream};
use std::net::SocketAddr;
use std::time::Duration;

/// Largest log that is read.
const LOG_BYTES_MAX: usize = 1 << 20;
/// Number of attempts to read an empty log, and the delay between them.
const POLLS_MAX: usize = 500;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub struct Leader {
    endpoint: Endpoint,
    at: SocketAddr,
}

impl Leader {
    pub fn new(fixture: &Fixture) -> Outcome<Leader> {
        let local = ([127, 0, 0, 1], 0).into();
        let endpoint = Endpoint::bind(local, Some(fixture.master.clone())).map_err(text)?;
        let address = endpoint.local_addr().map_err(text)?;
        Ok(Leader { endpoint, at: address })
    }

    pub fn at(&self) -> Outcome<SocketAddr> {
        Ok(self.at)
    }

    /// Accepts the next session and completes the handshake. Skips connections that the agent has
    /// already closed, whose messages can still be read but not responded to.
    pub async fn welcome(&self) -> Outcome<LeaderSession> {
        loop {
            let link = self.endpoint.accept().await.ok_or("the endpoint is closed")?;
            let handshake = accept_handshake(&link).await;
            match handshake {
                Ok((send, receive)) => {
                    return Ok(LeaderSession {
                        link,
                        send,
                        receive,
                        generation: 0,
                        statuses: Vec::new(),
                    });
                }
                Err(_) if link.connection.close_reason().is_some() => {}
                Err(reason) => return Err(reason),
            }
        }
    }
}

async fn accept_handshake(link: &Link) -> Outcome<(SendStream, RecvStream)> {
    let (mut send, mut receive) = link.connection.accept_bi().await.map_err(text)?;
    match read_frame(&mut receive).await.map_err(text)? {
        Some(ToMaster::Hello { agent, .. }) if agent.total.cpus_milli > 0 => {}
        other => return Err(format!("expected a hello, got {other:?}")),
    }
    write_frame(&mut send, &ToAgent::Welcome).await.map_err(text)?;
    Ok((send, receive))
}

/// An established session.
pub struct LeaderSession {
    link: Link,
    send: SendStream,
    receive: RecvStream,
    /// Generation of the last set sent; a later session continues from it.
    pub generation: u64,
    /// Statuses received and not acknowledged yet.
    pub statuses: Vec<TaskStatus>,
}

impl LeaderSession {
    /// Sends a set and waits for the offer that shows that the agent has applied it.
    pub async fn assign(&mut self, base: Option<u64>, put: Vec<Assignment>) -> Outcome {
        // Higher than any generation of an earlier session.
        self.generation = self.generation.max(put.len() as u64) + 1;
        let generation = self.generation;
        let set = AssignmentSet { generation, base, put, ..<_>::default() };
        let frame = ToAgent::Assignments(set);
        write_frame(&mut self.send, &frame).await.map_err(text)?;
        while self.receive_frame().await? < Some(generation) {}
        Ok(())
    }

    pub async fn until(&mut self, name: &str, state: TaskState) -> Outcome<TaskStatus> {
        self.until_where(name, |status| status.state == state).await
    }

    /// Reads until a status of the task whose ID starts with `name` matches `predicate`. Fails if
    /// the task terminates first.
    pub async fn until_where(
        &mut self,
        name: &str,
        predicate: impl Fn(&TaskStatus) -> bool,
    ) -> Outcome<TaskStatus> {
        loop {
            let is_for_task = |s: &&TaskStatus| s.task_id.as_str().starts_with(name);
            let last = self.statuses.iter().rev().find(is_for_task);
            if let Some(found) = self.statuses.iter().filter(is_for_task).find(|s| predicate(s)) {
                return Ok(found.clone());
            }
            if let Some(last) = last.filter(|last| last.state.is_terminal()) {
                return Err(format!("{name} ended: {last:?}"));
            }
            self.receive_frame().await?;
        }
    }

    pub async fn acknowledge_all(&mut self) -> Outcome {
        let key = |s: &TaskStatus| StatusKey { task_id: s.task_id.clone(), sequence: s.sequence };
        let keys = self.statuses.drain(..).map(|s| key(&s)).collect();
        write_frame(&mut self.send, &ToAgent::Acknowledge(keys)).await.map_err(text)?;
        // Once the agent has applied this extra set, it has also handled the acknowledgement.
        let generation = self.generation + 1;
        let base = Some(self.generation);
        let set = AssignmentSet { generation, base, ..<_>::default() };
        self.generation = generation;
        let frame = ToAgent::Assignments(set);
        write_frame(&mut self.send, &frame).await.map_err(text)?;
        while self.receive_frame().await? < Some(generation) {}
        Ok(())
    }

    /// Reads one frame. Returns the generation if it is an offer.
    async fn receive_frame(&mut self) -> Outcome<Option<u64>> {
        match read_frame(&mut self.receive).await.map_err(text)? {
            Some(ToMaster::Statuses(statuses)) => {
                self.statuses.extend(statuses);
                Ok(None)
            }
            Some(ToMaster::Images(_)) => Ok(None),
            Some(ToMaster::FindHolders { request_id, .. }) => {
                let no_holders = ToAgent::Holders { request_id, holders: Vec::new(), puller: None };
                write_frame(&mut self.send, &no_holders).await.map_err(text)?;
                Ok(None)
            }
            Some(ToMaster::Offer(offer)) => Ok(Some(offer.generation)),
            other => Err(format!("unexpected message from the agent: {other:?}")),
        }
    }

    pub async fn open(&self, request: StreamRequest) -> Outcome<(SendStream, RecvStream)> {
        let (mut send, mut receive) = self.link.connection.open_bi().await.map_err(text)?;
        write_frame(&mut send, &request).await.map_err(text)?;
        match read_frame(&mut receive).await.map_err(text)? {
            Some(StreamReply::Ready) => Ok((send, receive)),
            other => Err(format!("{request:?}: {other:?}")),
        }
    }

    pub async fn read_log(&self, task_id: &TaskId) -> Outcome<String> {
        let task_id = task_id.clone();
        let request = StreamRequest::Logs {
            task_id,
            stderr: false,
            follow: false,
            tail_lines: None,
            since: None,
            timestamps: false,
        };
        let (_send, mut receive) = self.open(request).await?;
        let bytes = receive.read_to_end(LOG_BYTES_MAX).await.map_err(text)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Reads a task's log once it is non-empty. A running task may not have written anything yet.
    pub async fn read_first_log(&self, task_id: &TaskId) -> Outcome<String> {
        for _ in 0..POLLS_MAX {
            let logs = self.read_log(task_id).await?;
            if !logs.is_empty() {
                return Ok(logs);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err("the task produced no output".into())
    }
}
