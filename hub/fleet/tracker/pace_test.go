package tracker

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	engine "petiole/internal/jetstream"
	"petiole/internal/testkit/enginetest"
)

// noBuckets takes all writes, and keeps none.
type noBuckets struct{}

func (noBuckets) Read() (map[string][]Record, error) { return nil, nil }
func (noBuckets) Write(string, []Record) error       { return nil }
func (noBuckets) Deleted() bool                      { return false }

func TestLargeFleetIsScannedLessOften(t *testing.T) {
	_, e := enginetest.Start(t, engine.Options{Dir: t.TempDir()})
	for size, want := range map[int]int32{200: 10, 800: 4, 1600: 2, 2500: 2} {
		synctest.Test(t, func(t *testing.T) {
			var scans atomic.Int32
			links := func(now time.Time) []fleet.Edge {
				scans.Add(1)
				list := make([]fleet.Edge, size)
				for i := range list {
					list[i] = fleet.Edge{Name: fmt.Sprint("shop-", i), ID: fmt.Sprint("U", i), Online: true, Seen: now}
				}
				return list
			}
			logs := &CompletenessOptions{Registry: noInvitations{}, Buckets: noBuckets{}, Ask: func(n fleet.WatermarkNotice) []fleet.Link { return n.Links }}
			tracker := Open(Options{Engine: e, Hub: func() fleet.Hub { return fleet.Hub{} }, Links: links, Buckets: noBuckets{}, Completeness: logs})
			defer tracker.Abandon()
			time.Sleep(21 * time.Second)
			if got := scans.Load(); got != want {
				t.Errorf("%d edges are scanned %d times in 21 s, want %d", size, got, want)
			}
			scans.Store(0)
			if _, err := tracker.Statements(completeness.Query{Fresh: time.Now()}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(6 * time.Second)
			if got := scans.Load(); got != 3 {
				t.Errorf("%d edges are scanned %d times in 6 s after a question for marks, want 3", size, got)
			}
		})
	}
}
