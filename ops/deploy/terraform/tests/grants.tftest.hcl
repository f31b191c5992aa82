mock_provider "aws" {}

override_resource {
  target = aws_dynamodb_table.records
  values = { arn = "arn:aws:dynamodb:ap-southeast-2:123456789012:table/claimonce" }
}

override_resource {
  target = aws_dynamodb_table.audit
  values = { arn = "arn:aws:dynamodb:ap-southeast-2:123456789012:table/claimonce-audit" }
}

override_resource {
  target = aws_sqs_queue.work
  values = { arn = "arn:aws:sqs:ap-southeast-2:123456789012:refunds" }
}

override_resource {
  target = aws_sqs_queue.dead_letters
  values = { arn = "arn:aws:sqs:ap-southeast-2:123456789012:refunds-dlq" }
}

variables {
  alarm_actions = ["arn:aws:sns:ap-southeast-2:123456789012:on-call"]
  queues        = ["refunds"]
  workers       = { refunds = { operations = ["refund"], queues = ["refunds"] } }
}

run "a_worker_can_write_its_history_but_not_decisions" {
  assert {
    condition = [
      for s in jsondecode(aws_iam_policy.worker["refunds"].policy).Statement : [s.Action, s.Condition]
      if contains(s.Resource, aws_dynamodb_table.audit.arn)
      ] == [[
        ["dynamodb:BatchWriteItem", "dynamodb:DescribeTable"],
        { "ForAllValues:StringLike" = {
          "dynamodb:LeadingKeys" = ["*6:refund*", "outcomes-*", "dropped"]
        } },
    ]]
    error_message = "A worker must be able to write its own history, but not read the audit trail or write decisions."
  }
  assert {
    condition = !anytrue([
      for p in concat(values(aws_iam_policy.worker), values(aws_iam_policy.role)) : strcontains(p.policy, "kms:")
    ])
    error_message = "Policies must not include KMS actions unless kms_key_arn is set."
  }
}

run "a_role_that_scans_may_read_the_tables_size" {
  assert {
    condition = alltrue([
      for p in concat(values(aws_iam_policy.worker), values(aws_iam_policy.role)) : anytrue([
        for s in jsondecode(p.policy).Statement :
        contains(s.Action, "dynamodb:DescribeTable") && contains(s.Resource, aws_dynamodb_table.records.arn)
      ]) if strcontains(p.policy, "dynamodb:Scan")
    ])
    error_message = "A role that may scan needs DescribeTable, which tells it the table's size."
  }
}

run "every_role_may_use_the_tables_key" {
  variables {
    kms_key_arn = "arn:aws:kms:ap-southeast-2:123456789012:key/12345678-1234-1234-1234-123456789012"
  }
  assert {
    condition = alltrue([
      for p in concat(values(aws_iam_policy.worker), values(aws_iam_policy.role)) : [
        for s in jsondecode(p.policy).Statement : [s.Action, s.Condition] if s.Resource == [var.kms_key_arn]
      ] == [[["kms:Decrypt"], { StringLike = { "kms:ViaService" = "dynamodb.*.amazonaws.com" } }]]
    ])
    error_message = "Each role must be able to decrypt with the table's key, but only through DynamoDB."
  }
}

run "the_bound_covers_the_largest_policy" {
  variables {
    kms_key_arn = "arn:aws:kms:ap-southeast-2:123456789012:key/12345678-1234-1234-1234-123456789012"
    workers = {
      refunds = { operations = ["refund"], queues = ["refunds"], tenants = [for i in range(70) : format("%036d", i)] }
    }
  }
  assert {
    condition     = length(aws_iam_policy.worker["refunds"].policy) <= local.policy_size["refunds"]
    error_message = "The policy exceeds its estimated upper bound: raise the numbers in policy_size."
  }
}

run "too_many_tenants_are_rejected_in_the_plan" {
  command = plan
  variables {
    workers = { refunds = { operations = ["refund"], tenants = [for i in range(100) : format("%036d", i)] } }
  }
  expect_failures = [aws_iam_policy.worker]
}
