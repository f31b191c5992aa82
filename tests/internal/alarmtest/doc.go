// Package alarmtest evaluates the CloudWatch alarms in ops/deploy/terraform, so that a test can simulate an incident
// against the alarms that users deploy. It follows the AWS documentation but has not been verified against CloudWatch.
//
//	alarms := alarmtest.ReadTerraformAlarms(t, "alarms.tf")
//	metrics := alarmtest.SamplesByMetric{}
//	metrics.Add("NumberOfMessagesDeleted", time.Now(), 0) // or use SQSMetricsPublisher to add the SQS metrics
//	if alarms["no_progress"].Fires(metrics, time.Now()) {
//
// The rules come from these pages:
//
//   - https://docs.aws.amazon.com/AmazonCloudWatch/latest/monitoring/AlarmThatSendsEmail.html
//   - https://docs.aws.amazon.com/AmazonCloudWatch/latest/monitoring/using-metric-math.html
//   - https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-available-cloudwatch-metrics.html
package alarmtest
