// Package testkit holds the harnesses and fakes that claimonce's own tests share, one in each subdirectory.
//
// They are not part of the API and can change in any release. They live outside internal because they drive the public
// packages, while the packages in internal are only imported by those. To test your own worker, use
// [github.com/claimonce/claimonce/consumer/consumertest] and [github.com/claimonce/claimonce/localstack/localtest].
package testkit
