// Package deploy applies ops/deploy/terraform with the real AWS provider on ministack, an AWS emulator that enforces
// the module's IAM policies. It runs each role under its own policy, and then destroys everything. serve.py lists what
// we add to ministack to support this. Run the tests with: bash .ci/run ecosystem/terraform
package deploy
