"""Prints "passed failed skipped" for a run of gotestsum: tally.py JSONFILE EXIT-STATUS

Every test and subtest counts once. The following also count as failures, even though go test may accept them:

- A test that skips, unless package basetest deferred it to the nightly run. Subtests may skip, because the contract
  suites list a server's known differences that way.
- A test whose subtests all skip, unless they are deferred to the nightly run.
- A run in which no test passed, or a test binary that exits without calling m.Run.
- A run that failed outside its tests, for example with a compile error.
"""

import collections
import json
import sys

NIGHTLY = "left to the nightly run: "


def tally(events, status):
    """Returns the count of each result, and a list of problems other than failed tests."""
    results = collections.Counter()
    output = collections.defaultdict(list)
    subtest_skips = collections.defaultdict(list)  # For each test, whether each of its subtests skipped.
    problems = []
    tested = set()
    for event in events:
        if "Test" not in event:
            if "no tests to run" in event.get("Output", ""):  # The package has only compile-only examples.
                tested.add(event["Package"])
            if event["Action"] == "pass" and event["Package"] not in tested:
                problems.append("%s has test files, but ran no test" % event["Package"])
            continue
        tested.add(event["Package"])
        name = event["Package"] + " " + event["Test"]
        action = event["Action"]
        skipped = action == "skip" and NIGHTLY not in "".join(output[name])
        if "/" in event["Test"] and action in ("pass", "fail", "skip"):
            subtest_skips[event["Package"], event["Test"].split("/")[0]].append(skipped)
        if action == "output":
            output[name].append(event["Output"])
        elif skipped and "/" not in event["Test"]:
            problems.append("%s must not skip:\n%s" % (name, "".join(output[name])))
        else:
            results[action] += 1
    problems += ["%s %s skipped all its subtests" % suite for suite, skips in subtest_skips.items() if all(skips)]
    if not results["fail"]:
        if status != 0:
            problems.append("exit %d without a failed test" % status)
        elif not results["pass"]:
            problems.append("no test passed")
    return results, problems


def main():
    with open(sys.argv[1], encoding="utf-8", errors="replace") as file:
        results, problems = tally((json.loads(line) for line in file if line.startswith("{")), int(sys.argv[2]))
    for problem in problems:
        print("FAIL ", problem, file=sys.stderr)
    print(results["pass"], results["fail"] + len(problems), results["skip"])


if __name__ == "__main__":
    main()
