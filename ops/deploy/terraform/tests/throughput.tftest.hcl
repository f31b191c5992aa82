# Changing the warm throughput of existing tables is covered by tests/deploy.
mock_provider "aws" {
  mock_data "aws_dynamodb_tables" {
    defaults = { names = ["orders"] }
  }
}

variables {
  alarm_actions = ["arn:aws:sns:eu-central-1:123456789012:on-call"]
}

run "by_default_nothing_is_warmed_or_read" {
  command = plan
  assert {
    condition     = length(flatten(values(local.warm_increase))) == 0 && length(data.aws_dynamodb_tables.existing) == 0
    error_message = "Warm throughput must be opt-in, because it costs money and requires ListTables."
  }
}

run "new_tables_and_the_index_are_warmed" {
  command = plan
  variables {
    warm_write_units = 15000
  }
  assert {
    condition = flatten([
      aws_dynamodb_table.records.warm_throughput,
      aws_dynamodb_table.records.global_secondary_index[*].warm_throughput,
      aws_dynamodb_table.audit.warm_throughput,
    ])[*].write_units_per_second == [15000, 15000, 15000]
    error_message = "Both tables and the index must get the warm throughput."
  }
}

run "fifo_queues_have_high_throughput" {
  command = plan
  variables {
    queues = ["payouts.fifo"]
  }
  assert {
    condition = alltrue([
      for queue in [aws_sqs_queue.work["payouts.fifo"], aws_sqs_queue.dead_letters["payouts.fifo"]] :
      queue.deduplication_scope == "messageGroup" && queue.fifo_throughput_limit == "perMessageGroupId"
    ])
    error_message = "High throughput needs both settings, on the queue and on its dead-letter queue."
  }
}
