# go vet, for the code as it ships and for what only build tags compile.
# shellcheck shell=bash

step_vet() {
  check 'each module builds without go.work' in_each_module go build ./...
  check 'go vet' go vet work
  check 'go vet, tag integration' go vet -tags integration work
  check 'go vet, tags kill and long' go vet -tags kill,long work
}
