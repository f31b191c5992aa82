// Package storekill tests a running worker whose store is killed with SIGKILL. Run go test -tags kill.
package storekill
