# Each worker gets a policy for its own queues and its own keys.
locals {
  worker_roles = { for name, worker in var.workers : name => local.roles[worker.only_jobs ? "job" : "worker"] }

  # Scan is granted separately because IAM cannot restrict it to specific keys.
  scan = ["dynamodb:Scan"]

  # A record id starts with the tenant and the operation, each prefixed with its length: 4:acme6:refund.
  record_ids = {
    for name, worker in var.workers : name => flatten([
      for operation in worker.operations : [
        for tenant in worker.tenants :
        "${tenant == "*" ? "*" : "${length(tenant)}:${tenant}"}${length(operation)}:${operation}*"
      ]
    ])
  }

  leading_keys = {
    for name, worker in var.workers : name => concat(
      local.record_ids[name],
      # Workers use these ids to check the table.
      [for operation in worker.operations : "0:${length(operation)}:${operation}~ping"],
      # Scans and scheduled runs keep their checkpoints and counts here.
      [for operation in worker.operations : "0:${length(operation)}:${operation}~checkpoint-*"],
      ["~check"],
    )
  }
}

resource "aws_iam_policy" "worker" {
  for_each = var.workers

  name        = "${var.table_name}-worker-${each.key}"
  description = "The queues and keys of the claimonce worker ${each.key}"

  lifecycle {
    precondition {
      condition     = local.policy_size[each.key] <= local.policy_limit
      error_message = "The policy for worker ${each.key} may exceed IAM's limit of 6,144 characters. Omit the worker's tenants, or give it fewer operations or queues."
    }
  }

  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [for statement in [
      {
        Action   = setsubtract(local.worker_roles[each.key].table, local.scan)
        Resource = local.resources.table
        # ForAllValues also allows calls that have no key, such as DescribeTable.
        # https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/specifying-conditions.html
        Condition = { "ForAllValues:StringLike" = { "dynamodb:LeadingKeys" = local.leading_keys[each.key] } }
      },
      local.trail_statement[each.key],
      local.key_statement,
      {
        Action   = local.worker_roles[each.key].queue
        Resource = [for queue in each.value.queues : aws_sqs_queue.work[queue].arn]
      },
      {
        Action   = local.worker_roles[each.key].dead_letters
        Resource = [for queue in each.value.queues : aws_sqs_queue.dead_letters[queue].arn]
      },
      {
        Action   = setintersection(local.worker_roles[each.key].table, local.scan)
        Resource = each.value.scans ? local.resources.table : []
      },
      {
        Action   = lookup(local.worker_roles[each.key], "index", [])
        Resource = local.resources.index
      },
      {
        # A worker can read the active region but cannot change it.
        Action    = ["dynamodb:GetItem"]
        Resource  = local.resources.table
        Condition = { "ForAllValues:StringEquals" = { "dynamodb:LeadingKeys" = ["~region"] } }
      },
    ] : merge(statement, { Effect = "Allow" }) if length(statement.Resource) > 0 && length(statement.Action) > 0]
  })
}
