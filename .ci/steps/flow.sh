# Measures waiting times, throughput and the bill in fake time.
# shellcheck shell=bash

# The flag -short leaves out the cases that need many seconds of CPU.
step_flow() {
  check 'waits, speed and the bill meet their targets' go -C proof/flow test -tags proof -short
}

step_outages() {
  check 'long outages and large backlogs meet their targets too' go -C proof/flow test -tags proof -timeout 30m
}
