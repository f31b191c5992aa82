"""Sends a refund with a common producer mistake. Usage: mistakes.py QUEUE_URL MISTAKE"""

import json
import sys
from datetime import datetime, timezone

import boto3

queue_url, mistake = sys.argv[1:]
body = {"order": "café-17", "cents": 1200}
attributes = {"Idempotency-Key": "refund-17"}
if mistake == "time without a zone":  # like datetime.utcnow().isoformat()
    attributes["Operation-Created-At"] = datetime.now(timezone.utc).replace(tzinfo=None).isoformat()
elif mistake == "key in quotes":  # like json.dumps applied to a string
    attributes["Idempotency-Key"] = '"refund-17"'
elif mistake == "added null":  # like dataclasses.asdict with a new optional field
    body["note"] = None
else:
    sys.exit(f"unknown mistake: {mistake}")

boto3.client("sqs").send_message(
    QueueUrl=queue_url,
    MessageBody=json.dumps(body),
    MessageAttributes={name: {"DataType": "String", "StringValue": v} for name, v in attributes.items()},
)
