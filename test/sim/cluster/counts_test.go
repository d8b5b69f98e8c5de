package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"testing"
	"time"
)

// counts holds the statistics of simulation runs. Every acknowledged message is counted either as
// found, or as removed by a request or a limit.
type counts struct {
	Runs, Faults, Snapshots, Backfills int
	Acked, Found, Removed, KeyOps      int
	Simulated                          time.Duration
}

func (c *counts) add(o counts) {
	*c = counts{
		c.Runs + o.Runs, c.Faults + o.Faults, c.Snapshots + o.Snapshots, c.Backfills + o.Backfills,
		c.Acked + o.Acked, c.Found + o.Found, c.Removed + o.Removed, c.KeyOps + o.KeyOps, c.Simulated + o.Simulated,
	}
}

func (c counts) String() string {
	return fmt.Sprintf("%d runs, %v simulated, %d faults, %d snapshots, %d backfills; %d messages acknowledged, %d found, %d removed by requests and limits; %d key operations",
		c.Runs, c.Simulated.Round(time.Second), c.Faults, c.Snapshots, c.Backfills, c.Acked, c.Found, c.Removed, c.KeyOps)
}

// tally holds the statistics of the passed simulation runs, by test name. It is saved in the file
// that the flag -tally names.
type tally map[string]counts

func readTally(t *testing.T) tally {
	all := tally{}
	b, err := os.ReadFile(*flagTally)
	if err == nil {
		err = json.Unmarshal(b, &all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("-tally: %v", err)
	}
	return all
}

// write replaces the file in one step, so that an interruption loses only the current run.
func (all tally) write(t *testing.T) {
	b, err := json.Marshal(all)
	if err == nil {
		err = os.WriteFile(*flagTally+".new", b, 0o644)
	}
	if err == nil {
		err = os.Rename(*flagTally+".new", *flagTally)
	}
	if err != nil {
		t.Fatalf("-tally: %v", err)
	}
}
