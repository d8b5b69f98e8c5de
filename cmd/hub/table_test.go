package main

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
)

// A backlog that waits for its schedule does not shrink, but it will leave.
func TestPausedExportInTheTable(t *testing.T) {
	x := &fleet.Export{ExportReport: fleet.ExportReport{Stream: "LOGS", To: "LOGS", Waiting: 5, Comes: 1, Paused: "its schedule is 22:00-06:00"}}
	if cells := exportCells(time.Now(), &fleet.Edge{Online: true}, x); !strings.Contains(cells, "\tpaused\t") {
		t.Errorf("the cells are %q", cells)
	}
}
