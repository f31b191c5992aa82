"""Checks the JSON summary from examples/worker: every operation must have taken effect once, with none in flight."""

import json
import sys


def main():
    lines = [line for line in open(sys.argv[1], encoding="utf-8").read().splitlines() if line.strip()]
    if not lines:
        raise SystemExit("the worker printed nothing")
    try:
        summary = json.loads(lines[-1])
    except ValueError:
        raise SystemExit("the last line is not JSON: %s" % lines[-1])
    print(lines[-1])
    wrong = []
    for name, want in (("double_effects", 0), ("in_flight", 0)):
        if summary.get(name) != want:
            wrong.append("%s is %r, want %d" % (name, summary.get(name), want))
    if not isinstance(summary.get("operations"), int) or summary["operations"] < 1:
        wrong.append("operations is %r, want at least 1" % summary.get("operations"))
    if summary.get("effects") != summary.get("operations"):
        wrong.append(
            "effects is %r, want %r (one per operation)" % (summary.get("effects"), summary.get("operations"))
        )
    if wrong:
        raise SystemExit("; ".join(wrong))


main()
