# What AWS itself can see. What became of operations only the workers know: ops/deploy/prometheus has the alerts on that.
locals {
  # Of the table, and of its index: one that is throttled holds up the writes of the table.
  throttled = {
    reads  = { metric = "ReadThrottleEvents", dimensions = {} }
    writes = { metric = "WriteThrottleEvents", dimensions = {} }
    index  = { metric = "WriteThrottleEvents", dimensions = { GlobalSecondaryIndexName = local.table.index.name } }
  }
}

resource "aws_cloudwatch_metric_alarm" "throttled" {
  for_each = local.throttled

  alarm_name          = "${var.table_name}-throttled-${each.key}"
  alarm_description   = "DynamoDB throttles the table of records: workers wait, and messages come again."
  namespace           = "AWS/DynamoDB"
  metric_name         = each.value.metric
  dimensions          = merge({ TableName = aws_dynamodb_table.records.name }, each.value.dimensions)
  statistic           = "Sum"
  period              = 60
  evaluation_periods  = 5
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_actions
  ok_actions          = var.alarm_actions
}

resource "aws_cloudwatch_metric_alarm" "dead_letters" {
  for_each = aws_sqs_queue.dead_letters

  alarm_name          = "${var.table_name}-dead-letters-${each.key}"
  alarm_description   = "Messages were set aside, each with its reason. claimonce redrive shows what would come of each."
  namespace           = "AWS/SQS"
  metric_name         = "ApproximateNumberOfMessagesVisible"
  dimensions          = { QueueName = each.value.name }
  statistic           = "Maximum"
  period              = 300
  evaluation_periods  = 1
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_actions
  ok_actions          = var.alarm_actions
}

resource "aws_cloudwatch_metric_alarm" "oldest_message" {
  for_each = aws_sqs_queue.work

  alarm_name          = "${var.table_name}-oldest-message-${each.key}"
  alarm_description   = "Messages wait too long: too few workers run, the provider is unavailable, or an outcome is unknown."
  namespace           = "AWS/SQS"
  metric_name         = "ApproximateAgeOfOldestMessage"
  dimensions          = { QueueName = each.value.name }
  statistic           = "Maximum"
  period              = 60
  evaluation_periods  = 5
  comparison_operator = "GreaterThanThreshold"
  threshold           = var.oldest_message_seconds
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_actions
  ok_actions          = var.alarm_actions
}
