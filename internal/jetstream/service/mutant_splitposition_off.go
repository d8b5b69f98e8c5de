//go:build !mutant_splitposition

package service

import (
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
)

// splitPosition does nothing but in the mutant that writes what an edge sent
// and the position after it as two records, the second when the first is safe.
func splitPosition(*Intake, *command.Ingest, func(proposal.Result)) bool { return false }
