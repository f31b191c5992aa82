// Package costs measures the DynamoDB and SQS cost of each code path in this module. testdata/costs.md lists all paths,
// and docs/aws.md shows the common ones.
package costs
