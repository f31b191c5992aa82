output "table_name" {
  description = "Name of the records table, to pass to dynamo.Table."
  value       = aws_dynamodb_table.records.name
}

output "queue_urls" {
  description = "Queue URLs to pass to sqs.Queue, keyed by queue name."
  value       = { for name, queue in aws_sqs_queue.work : name => queue.url }
}

output "policy_arns" {
  description = "ARNs of the reconciler, operator and viewer policies, to be attached to their roles."
  value       = { for role, policy in aws_iam_policy.role : role => policy.arn }
}

output "worker_policy_arns" {
  description = "ARNs of the worker policies, keyed by the names in var.workers."
  value       = { for name, policy in aws_iam_policy.worker : name => policy.arn }
}

output "audit_table_name" {
  description = "Name of the audit table, for CLAIMONCE_AUDIT_TABLE."
  value       = aws_dynamodb_table.audit.name
}

output "function_role_names" {
  description = "Names of the functions' roles, keyed by the names in var.workers. Attach your own policies to them."
  value       = { for name, role in aws_iam_role.function : name => role.name }
}
