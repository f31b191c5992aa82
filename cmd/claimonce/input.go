package main

import (
	"errors"
	"io"
	"os"
)

func (a *app) readFileOrStdin(name string, read func(io.Reader) error) error {
	if name == "-" {
		return read(a.stdin)
	}
	file, err := os.Open(name) //nolint:gosec // The path comes from the operator.
	if err != nil {
		return err
	}
	return errors.Join(read(file), file.Close())
}
