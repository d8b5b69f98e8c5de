package sink

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	feeds "petiole/internal/jetstream/origin"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

type epochs = []command.Epoch

func positionAt(seq, last uint64, list epochs) Position {
	return Position{Token: "t", Stream: "S", Sequence: seq, Time: noon, State: State{Identity: "x", Last: last, Epochs: command.AppendEpochs(nil, list)}}
}

func TestResume(t *testing.T) {
	a, b, c := command.Epoch{ID: 1}, command.Epoch{ID: 2, Last: 10}, command.Epoch{ID: 3, Last: 4}
	for name, x := range map[string]struct {
		pos      Position
		identity string
		epochs   epochs
		want     string // the sequence and the events
	}{
		"first start":                {Position{Token: "t"}, "x", epochs{a}, "0"},
		"restart":                    {positionAt(10, 10, epochs{a}), "x", epochs{a, b}, "10"},
		"restored database":          {positionAt(3, 3, epochs{a}), "x", epochs{a, b}, "3"},
		"restored and refilled hub":  {positionAt(12, 12, epochs{a, b}), "x", epochs{a, c}, "4 restore 5-12"},
		"restored beyond the sink":   {positionAt(3, 12, epochs{a, b}), "x", epochs{a, c}, "3 possible_gap 5-12"},
		"backup older than the sink": {positionAt(12, 12, epochs{b}), "x", epochs{c}, "0 restore 1-12"},
		"recreated":                  {positionAt(12, 12, epochs{a}), "y", epochs{c}, "0 restore 1-12"},
		"deleted with a backlog":     {positionAt(12, 15, epochs{a}), "y", epochs{c}, "0 restore 1-12 possible_gap 13-15"},
	} {
		batch := resume(x.pos, &streamView{stream: "S", identity: x.identity, epochs: x.epochs, last: 20}, noon)
		p := &batch.Position
		got := fmt.Sprint(p.Sequence)
		for _, e := range batch.Events {
			got += fmt.Sprintf(" %s %d-%d", e.Kind, e.First, e.Last)
		}
		if got != x.want || p.Token != "t" || p.epoch() != x.epochs[len(x.epochs)-1].ID {
			t.Errorf("%s: %q, want %q; %+v", name, got, x.want, p)
		}
		if len(p.recent(noon.Add(23*time.Hour))) != len(batch.Events) || len(p.recent(noon.Add(24*time.Hour))) > 0 {
			t.Errorf("%s: the events do not last for a day", name)
		}
	}
}

func TestRestoreIsANoteIfThePeriodsCoverTheStream(t *testing.T) {
	for name, x := range map[string]struct {
		whole, exportsOnly, warned, note bool
	}{
		"covered":               {true, true, false, true},
		"an edge is unknown":    {false, true, false, false},
		"clients publish":       {true, false, false, false},
		"an earlier one is due": {true, true, true, false},
	} {
		h := &streamView{identity: "x", epochs: epochs{{ID: 1}, {ID: 2, Last: 4}}, last: 20, exportsOnly: x.exportsOnly}
		p := positionAt(12, 12, h.epochs[:1])
		p.State.Periods.Whole, p.Latest = x.whole, noon.Add(-time.Minute)
		if x.warned {
			p.State.Latest = []Event{{Time: noon, Kind: Restore}}
		}
		s := resume(p, h, noon).Position.State
		if !hasKind(s.Latest, Restore) || fails(s.Latest, Restore) == x.note || s.Resent.Equal(p.Latest) != x.note {
			t.Errorf("%s: %+v", name, s)
		}
	}
}

func TestRestoreFromBeforeTheStreamIsANoteIfThePeriodsCoverIt(t *testing.T) {
	restored, now := noon.Add(time.Hour), noon.Add(2*time.Hour)
	for name, x := range map[string]struct {
		change func(*Position, *streamView)
		note   bool
	}{
		"covered":                       {func(*Position, *streamView) {}, true},
		"no restore":                    {func(_ *Position, h *streamView) { h.restored = time.Time{} }, false},
		"a restore before the last row": {func(_ *Position, h *streamView) { h.restored = noon.Add(-time.Hour) }, false},
		"the backup has another stream": {func(_ *Position, h *streamView) { h.created = noon.Add(-time.Hour) }, false},
		"deleted after the restore":     {func(_ *Position, h *streamView) { h.memo.Deleted.Identity = "x" }, false},
		"an edge is unknown":            {func(p *Position, _ *streamView) { p.State.Periods.Whole = false }, false},
		"clients published to the old":  {func(p *Position, _ *streamView) { p.State.ExportsOnly = false }, false},
		"clients publish to the new":    {func(_ *Position, h *streamView) { h.exportsOnly = false }, false},
	} {
		h := &streamView{identity: "y", epochs: epochs{{ID: 2}}, last: 3, exportsOnly: true, restored: restored, created: restored.Add(time.Minute)}
		p := positionAt(12, 15, epochs{{ID: 1}})
		p.State.Periods.Whole, p.State.ExportsOnly = true, true
		p.Latest = noon.Add(-time.Minute)
		x.change(&p, h)
		next := resume(p, h, now).Position
		s := next.State
		if next.Sequence != 0 || !hasKind(s.Latest, Restore) {
			t.Errorf("%s: the sink has not gone back: %+v", name, next)
		}
		if fails(s.Latest, Restore) == x.note || fails(s.Latest, PossibleGap) == x.note || s.Resent.Equal(p.Latest) != x.note {
			t.Errorf("%s: %+v", name, s)
		}
	}
}

func TestRestoreSaysWhichDeletedRowsCanReturn(t *testing.T) {
	for identity, want := range map[string]string{
		"x":         "between 2030-01-01T04:00:00Z and 2030-01-01T12:00:01Z",
		"recreated": "before 2030-01-01T12:00:01Z",
	} {
		h := &streamView{identity: identity, epochs: epochs{{ID: 1}, {ID: 2, Last: 4}}, last: 20}
		h.storedAt = func(seq uint64) time.Time { return noon.Add((time.Duration(seq) - 12) * time.Hour) }
		text := resume(positionAt(12, 12, h.epochs[:1]), h, noon.Add(time.Hour)).Events[0].Text
		if !strings.Contains(text, "deleted can come back") || !strings.Contains(text, want) {
			t.Errorf("%q lacks %q", text, want)
		}
	}
}

func TestRestoreThatCoversTheLastCommit(t *testing.T) {
	for name, x := range map[string]struct {
		restored, now time.Duration // after the last commit
		replicated    bool
		want          bool
	}{
		"a hub":              {time.Second, time.Second, false, true},
		"an earlier restore": {-time.Second, time.Hour, false, false},
		"a cluster":          {time.Hour, time.Hour, true, true},
		"one replica":        {time.Second, heartbeat, true, false},
	} {
		h := &streamView{identity: "x", epochs: epochs{{ID: 1}, {ID: 2, Last: 5}}, last: 5, restored: noon.Add(x.restored), replicated: x.replicated}
		h.hotRestored = h.restored
		if b := resume(positionAt(5, 5, h.epochs[:1]), h, noon.Add(x.now)); hasKind(b.Events, PossibleGap) != x.want {
			t.Errorf("%s: %+v", name, b.Events)
		}
	}
}

func TestMoveIsNoGap(t *testing.T) {
	for name, x := range map[string]struct {
		hot        time.Duration // the restore of a running hub's backup, after the last commit
		written    uint64
		replicated bool
		want       EventKind
	}{
		"a move":                 {-time.Second, 5, false, Moved},
		"a move with a backlog":  {-time.Second, 3, false, Moved},
		"a move after a restore": {time.Second, 5, false, PossibleGap},
		"one node of a cluster":  {-time.Second, 5, true, PossibleGap},
		"an outdated backup":     {-time.Second, 6, false, Restore},
	} {
		now := noon.Add(time.Hour)
		h := &streamView{identity: "x", epochs: epochs{{ID: 1}, {ID: 2, Last: 5}}, last: 5, restored: now, hotRestored: noon.Add(x.hot), replicated: x.replicated}
		if b := resume(positionAt(x.written, 5, h.epochs[:1]), h, now); len(b.Events) != 1 || b.Events[0].Kind != x.want {
			t.Errorf("%s: %+v", name, b.Events)
		}
	}
}

// The original has been restarted since the backup.
func TestRestoredCopyGivesWay(t *testing.T) {
	original := &streamView{identity: "x", epochs: epochs{{ID: 1}, {ID: 2, Last: 10}}, last: 15}
	trial := &streamView{identity: "x", epochs: epochs{{ID: 1}, {ID: 9, Last: 5}}, last: 5, restored: noon}
	taken := resume(positionAt(15, 15, original.epochs), trial, noon).Position
	if (claim{2, noon}).overwritten(&taken, original) {
		t.Error("the original stops")
	}
	if back := resume(taken, original, noon).Position; back.Sequence != 15 || !(claim{9, noon}).overwritten(&back, trial) {
		t.Errorf("the copy goes on, or the original is at %d", back.Sequence)
	}
}

func TestRestoreOfAnotherStoreIsANewHistory(t *testing.T) {
	branch := epochs{{ID: 1}, {ID: 7 | feeds.StoreRestore, Last: 5}}
	if historyOf("x", branch, true).Restore != 0 || historyOf("x", branch, false).Shared != 5 {
		t.Error("only the restore of another store must count")
	}
}

func TestPatienceSeesRemovalsFromTheMiddle(t *testing.T) {
	for name, x := range map[string]struct {
		cfg      api.StreamConfig
		subjects string
		header   []string
		want     time.Duration
	}{
		"a crowded subject": {api.StreamConfig{MaxMsgsPer: 6}, "abaa", nil, minPatience},
		"many subjects":     {api.StreamConfig{MaxMsgsPer: 6}, "abcab", nil, time.Hour},
		"a TTL":             {api.StreamConfig{AllowMsgTTL: true}, "a", []string{"Nats-TTL", "20s"}, 10 * time.Second},
		"a rollup":          {api.StreamConfig{AllowRollup: true}, "aba", []string{"Nats-Rollup", "sub"}, minPatience},
		"harmless rollups":  {api.StreamConfig{AllowRollup: true}, "ab", []string{"Nats-Rollup", "sub"}, time.Hour},
	} {
		var p pending
		for i, subject := range x.subjects {
			p.add(&storage.Message{Seq: uint64(i + 1), Subject: string(subject), Header: wire.AppendHeader(nil, x.header...)}, &x.cfg)
		}
		if got := p.patience(time.Hour, &x.cfg, storage.State{First: 1, Msgs: 100}); got != x.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestRewindRemembersWhatWasWritten(t *testing.T) {
	own := &streamView{identity: "x", epochs: epochs{{ID: 1}}, last: 31}
	start := positionAt(30, 30, own.epochs)
	trial := resume(start, &streamView{identity: "x", epochs: epochs{{ID: 1}, {ID: 2, Last: 10}}, last: 10}, noon).Position
	if back := resume(trial, own, noon).Position; trial.Sequence != 10 || trial.State.Passed != 0 || back.Sequence != 30 {
		t.Errorf("a trial of a backup leaves %+v, and then %+v", trial, back)
	}
	if p := resume(start, &streamView{identity: "y", epochs: epochs{{ID: 3, Last: 20}}, last: 40}, noon).Position; p.State.Passed != 20 {
		t.Errorf("a backup without epochs leaves %+v", p)
	}
}

func TestSmallGapHidesNoLargeOne(t *testing.T) {
	var b Batch
	b.addGap(gap{1, 90, 90}, false, noon)
	b.addGap(gap{95, 95, 1}, false, noon)
	if list := b.Position.recent(noon); len(list) != 1 || !strings.Contains(list[0].Text, "91 messages") || b.Events[1].Count != 1 {
		t.Errorf("%+v", b)
	}
}

func TestTwoSinksAtOneDestination(t *testing.T) {
	p, earlier := positionAt(1, 1, nil), noon.Add(-time.Second)
	p.State.Sink = "a"
	if p.checkSink("b", earlier, noon) == nil {
		t.Error("the other sink goes unnoticed")
	}
	if err := errors.Join(p.checkSink("a", earlier, noon), p.checkSink("renamed", noon, noon), p.checkSink("left alone", earlier, noon.Add(time.Hour))); err != nil {
		t.Error(err)
	}
}

func TestOverwritten(t *testing.T) {
	h := &streamView{epochs: epochs{{ID: 1}, {ID: 2}}}
	own, foreign := positionAt(1, 1, h.epochs), positionAt(1, 1, epochs{{ID: 1}, {ID: 9}})
	copied, takenBack := positionAt(1, 1, epochs{{ID: 1}, {ID: 2}, {ID: 9}}), resume(own, &streamView{stream: "S", epochs: epochs{{ID: 1}}}, noon).Position
	for name, x := range map[string]struct {
		claim claim
		pos   Position
		want  bool
	}{
		"a second hub":                {claim{2, noon}, foreign, true},
		"a restored copy":             {claim{2, noon}, copied, false},
		"the original":                {claim{2, noon}, takenBack, true},
		"the original, once replaced": {claim{2, noon}, resume(takenBack, h, noon).Position, false},
		"another node":                {claim{1, noon}, own, false},
		"no commit yet":               {claim{}, foreign, false},
		"a recreated stream":          {claim{9, noon}, foreign, false},
		"a restored database":         {claim{2, noon.Add(time.Hour)}, foreign, false},
		"a deleted position":          {claim{2, noon}, Position{}, false},
	} {
		if got := x.claim.overwritten(&x.pos, h); got != x.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestOnlyGapsOlderThanTheSinkPassTheCheck(t *testing.T) {
	b := &Batch{Position: Position{State: State{Before: holes{Through: 100, Count: 12}}}}
	for i, g := range []gap{{1, 10, 10}, {20, 30, 2}, {40, 40, 1}} {
		b.addGap(g, false, noon)
		if fails := len(b.Position.recent(noon)) > 0; fails != (i == 2) {
			t.Errorf("after %v the check fails: %v", g, fails)
		}
	}
	if b.Position.Missed != 13 || len(b.Events) != 3 {
		t.Errorf("batch %+v", b)
	}
}

func TestFirstGapBlamesOnlyWhatLeftLater(t *testing.T) {
	b := &Batch{Position: Position{State: State{Before: holes{Through: 1000, Count: 900}}}}
	b.addGap(gap{1, 905, 905}, false, noon)
	if list := b.Position.recent(noon); len(list) != 1 || list[0].Count != 5 || b.Events[0].Count != 900 || b.Position.Missed != 905 {
		t.Errorf("batch %+v", b)
	}
}

// The destination goes back to sequence 10, after the sink has written 30 and left their history.
func TestRestoredDestinationReportsWhatTheStreamCannotRefill(t *testing.T) {
	first := epochs{{ID: 1}}
	for _, h := range []*streamView{
		{identity: "x", epochs: epochs{{ID: 1}, {ID: 2, Last: 20}}, last: 25},
		{identity: "y", epochs: epochs{{ID: 3}}, last: 5},
	} {
		want := map[string]uint64{"x": 10, "y": 20}[h.identity]
		newest := resume(positionAt(30, 30, first), h, noon).Position
		newest.Time = noon.Add(time.Hour)
		h.memo.seePosition(&newest)
		b := resume(positionAt(10, 10, first), h, noon)
		if !slices.ContainsFunc(b.Events, func(e Event) bool { return e.Kind == PossibleGap && e.Count == want }) {
			t.Errorf("stream %s: the events %+v lack a possible gap of %d", h.identity, b.Events, want)
		}
		if again := resume(b.Position, h, noon); len(again.Events) > 0 {
			t.Errorf("stream %s: the next start reports %+v", h.identity, again.Events)
		}
	}
}

func TestUnwrittenBatchFollowsOnlyItsPosition(t *testing.T) {
	u := unwritten{pending{through: 8, rows: make([]Row, 3)}, 5, "x", command.AppendEpochs(nil, epochs{{ID: 1}})}
	for name, x := range map[string]struct {
		sequence, fork uint64
		rows           int
		want           bool
	}{
		"a failed commit":   {5, 8, 3, true},
		"a lost reply":      {8, 8, 3, false},
		"a restored stream": {5, 7, 3, false},
		"a halved batch":    {5, 8, 2, false},
	} {
		h := &streamView{identity: "x", epochs: epochs{{ID: 1}, {ID: 2, Last: x.fork}}, last: 20}
		if got := u.follows(&Position{Sequence: x.sequence}, h, Limits{Rows: x.rows}); got != x.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestBacklogIsBoundedAndHidesNoWait(t *testing.T) {
	const n = 10 * maxArrivals
	var b backlog
	at := func(seq uint64) time.Time { return noon.Add(time.Duration(seq) * time.Second) }
	for seq := range uint64(n + 1) {
		b = b.update(0, seq, at(seq))
	}
	if len(b) > maxArrivals {
		t.Errorf("%d arrivals", len(b))
	}
	for written := range uint64(n) {
		b = b.update(written, n, at(n))
		if got, want := b.lag(at(n)), at(n).Sub(at(written+1)); got < want || written > n-100 && got != want {
			t.Fatalf("after %d the lag is %v, want %v", written, got, want)
		}
	}
}

func TestCheckStream(t *testing.T) {
	for name, x := range map[string]struct {
		change   func(*api.StreamConfig)
		accepted bool
	}{
		"mirror":          {func(c *api.StreamConfig) { c.Mirror = &api.StreamSource{} }, true},
		"filtered source": {func(c *api.StreamConfig) { c.Sources = []*api.StreamSource{{FilterSubject: "a"}} }, true},
		"filtered mirror": {func(c *api.StreamConfig) { c.Mirror = &api.StreamSource{FilterSubject: "a"} }, false},
		"memory":          {func(c *api.StreamConfig) { c.Storage = api.MemoryStorage }, false},
		"interest":        {func(c *api.StreamConfig) { c.Retention = api.InterestPolicy }, false},
		"bucket":          {func(c *api.StreamConfig) { c.Name, c.MaxMsgsPer = "KV_A", 1 }, false},
		"last values":     {func(c *api.StreamConfig) { c.MaxMsgsPer = 1 }, false},
		"object store":    {func(c *api.StreamConfig) { c.Name, c.AllowRollup = "OBJ_A", true }, false},
	} {
		cfg := &api.StreamConfig{Name: "S", Storage: api.FileStorage, Retention: api.LimitsPolicy}
		x.change(cfg)
		if err := CheckStream(cfg); (err == nil) != x.accepted {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestHistoryReturnsAfterSeveralOthers(t *testing.T) {
	restored := func(epoch, last uint64) *streamView {
		return &streamView{identity: "x", epochs: epochs{{ID: 1}, {ID: epoch, Last: last}}, last: last}
	}
	p := resume(positionAt(30, 30, epochs{{ID: 1}}), restored(2, 20), noon).Position
	p.State.Seen = nil // as 0.4 stores it
	p = resume(p, restored(3, 10), noon).Position
	if p = resume(p, restored(4, 40), noon).Position; p.Sequence != 30 {
		t.Errorf("the sink continues after %d, want 30", p.Sequence)
	}
}

// A reverted virtual machine goes back within its epoch.
func TestNoSkipAfterAForkWithinAnEpoch(t *testing.T) {
	p := positionAt(30, 30, epochs{{ID: 1}})
	for _, last := range []uint64{10, 40} {
		if p = resume(p, &streamView{identity: "x", epochs: epochs{{ID: 1}}, last: last}, noon).Position; p.Sequence != 10 {
			t.Errorf("the sink continues after %d of %d, want 10", p.Sequence, last)
		}
	}
}

func TestRestoreThatMayUndoChanges(t *testing.T) {
	committed := time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)
	later := committed.Add(time.Hour)
	for name, c := range map[string]struct {
		hub                 streamView
		remembers, reloaded bool
		want                string
	}{
		"a restart of both":       {streamView{memo: Memo{Committed: committed.Add(500)}}, true, true, ""},
		"the database":            {streamView{memo: Memo{Committed: later}}, true, false, "the database was restored"},
		"a table without records": {streamView{memo: Memo{Committed: later}}, false, true, ""},
		"the hub":                 {streamView{restored: later}, true, false, ""},
		"both":                    {streamView{restored: later}, true, true, "the hub was restored; if the database was too"},
	} {
		var b Batch
		b.addRollback(&Position{Stream: "SALES", Time: committed, Remembers: c.remembers, Reloaded: c.reloaded}, &c.hub, later)
		if hasKind(b.Events, Rollback) != (c.want != "") || c.want != "" && !strings.HasPrefix(b.Events[0].Text, c.want) {
			t.Errorf("%s: got %+v, want %q", name, b.Events, c.want)
		}
	}
}
