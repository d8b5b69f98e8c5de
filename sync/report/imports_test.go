package report

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/frame"
)

// Only the start and the end of a failure, and a reader's start, trigger a report. Its progress waits for other traffic.
func TestImportReports(t *testing.T) {
	var rep reporter
	now, im := time.Now(), fleet.Import{Stream: "JOBS"}
	for i, s := range []struct {
		change      func()
		along, sent bool
	}{
		{func() {}, false, true},
		{func() { im.Through, im.Lacks, im.Current = 9, 9, true }, true, false},
		{func() { im.Pending = 3 }, false, false},
		{func() {}, true, true},
		{func() {}, true, false},
		{func() { im.Error = "1 byte is missing" }, false, true},
		{func() { im.Error = "2 bytes are missing" }, false, false},
		{func() { im.Error = "" }, false, true},
		{func() { im.Read = fleet.ReadProgress{First: 7, Last: 7} }, false, true},
		{func() { im.Pending, im.Read = 0, fleet.ReadProgress{First: 7, Last: 9, Finished: 9} }, false, false},
		{func() {}, true, true},
	} {
		now = now.Add(10 * time.Second)
		s.change()
		doc := &document{Disk: &fleet.Disk{}, Clock: now, Imports: reportImports([]fleet.Import{im})}
		if sent := len(rep.next(now, []*document{doc}, s.along)) > 0; sent != s.sent {
			t.Errorf("step %d: sent is %v", i, sent)
		}
	}
}

func TestImportReportsFit(t *testing.T) {
	long := strings.Repeat(">", 255)
	all := make([]fleet.Import, 500)
	for i := range all {
		all[i] = fleet.Import{Stream: long, Error: long}
	}
	if doc := (&document{Disk: &fleet.Disk{}, Imports: reportImports(all)}).encode(); doc == nil || len(doc) > frame.MaxReport {
		t.Errorf("%d bytes", len(doc))
	}
}

func TestImportsOfBothEnds(t *testing.T) {
	e := fleet.Edge{Imports: []fleet.Import{{Stream: "A", Through: 5, Current: true}}}
	addImports(&e, acceptImports([]importReport{{Stream: "A", Pending: 2}, {Stream: "B\x1b", Error: "full\n"}, {Stream: "removed", Pending: 1}}))
	if !reflect.DeepEqual(e.Imports, []fleet.Import{{Stream: "A", Through: 5, Current: true, Pending: 2}, {Stream: "B?", Error: "full?"}}) {
		t.Errorf("got %+v", e.Imports)
	}
}
