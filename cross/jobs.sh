#!/usr/bin/env bash
# Print how many compilers fit into the available memory: at least one, and at most one for each CPU.
set -euo pipefail
# The peak memory of the compiler for the largest crate.
job_mib=2500
available_mib=$(awk '$1 == "MemAvailable:" { print int($2 / 1024) }' /proc/meminfo)
# A container sees the host's memory in /proc, and its own limit at the root of its cgroups.
for file in /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes; do
    limit=$(grep -sxE '[0-9]+' "$file") || continue
    ((limit >> 20 >= available_mib)) || available_mib=$((limit >> 20))
done
jobs=$((available_mib / job_mib))
cpus=$(nproc)
echo $((jobs < 1 ? 1 : jobs > cpus ? cpus : jobs))
