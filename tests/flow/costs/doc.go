// Package costs counts what each path through this module costs on DynamoDB and SQS.
// testdata/costs.md lists all paths, and docs/deploying.md shows the common ones.
package costs
