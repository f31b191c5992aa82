# Checks latency, throughput and cost against their targets, using a fake clock.
# shellcheck shell=bash

# -short skips the long outages and large backlogs, which faults/exhaustive covers.
test_flow() { go_test 'latency, throughput and cost meet their targets' -tags long -short ./tests/flow; }
