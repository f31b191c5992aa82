package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
)

// report collects the state of each resource and the settings that differ.
type report struct {
	queueURL    string
	lines       []string
	differences []string
}

// add reports one resource.
func (r *report) add(resource, where string, created bool, differences []string) {
	state := "exists as wanted"
	switch {
	case created:
		state = "created"
	case len(differences) > 0:
		state = "exists, differs"
	}
	line := resource + ": " + state
	if where != "" {
		line += ", " + where
	}
	r.lines = append(r.lines, line)
	r.differ(resource, differences...)
}

func (r *report) differ(resource string, differences ...string) {
	for _, difference := range differences {
		r.differences = append(r.differences, resource+": "+difference)
	}
}

// warn reports features that the server lacks. They do not fail the run.
func (r *report) warn(resource string, warnings []string) {
	for _, warning := range warnings {
		r.lines = append(r.lines, resource+": warning: "+warning)
	}
}

func (r *report) print(w io.Writer) {
	for _, line := range r.lines {
		fmt.Fprintln(w, line)
	}
}

func (r *report) err() error {
	if len(r.differences) == 0 {
		return nil
	}
	return errors.New("existing resources have other settings, and were not changed:\n  " +
		strings.Join(r.differences, "\n  ") +
		"\nchange them yourself, or choose other names or values with flags")
}
