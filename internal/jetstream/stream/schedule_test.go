package stream

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/memstore"
)

// board is a stream with schedules on a machine whose wall clock can be set.
type board struct {
	*Machine
	t          *testing.T
	wall, aged int64
}

func newBoard(t *testing.T, tweak func(*api.StreamConfig)) *board {
	at := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()
	return &board{t: t, wall: at, aged: at, Machine: newMachine(t, func(c *api.StreamConfig) {
		if c.AllowMsgSchedules, c.AllowRollup, c.AllowMsgTTL = true, true, true; tweak != nil {
			tweak(c)
		}
	})}
}

func (b *board) schedule(on, pattern string, more ...string) {
	b.t.Helper()
	if r := apply(b.t, b.Machine, pub(b.wall, on, "own", append(more, HeaderSchedule, pattern, headerScheduleTarget, "out")...)); r.Refused != nil {
		b.t.Fatal(r.Refused)
	}
}

// expect lets time pass, and checks how many messages are stored then. It applies each record twice,
// as if a leader had not learnt of the first.
func (b *board) expect(after time.Duration, want uint64) {
	b.t.Helper()
	b.wall, b.aged = b.wall+int64(after), b.aged+int64(after)
	last := b.store.State().Last
	for rounds := 0; ; rounds++ {
		if wall, aged := b.Schedules().NextFiring(); wall > b.wall && aged > b.aged {
			break
		}
		list := b.Schedules().Firings(b.wall, b.aged, nil)
		if len(list) > maxFirings || rounds > 100 {
			b.t.Fatalf("round %d has %d firings", rounds, len(list))
		}
		for _, f := range slices.Concat(list, list) {
			apply(b.t, b.Machine, f.AppendTo(nil))
		}
	}
	if got := b.store.State().Last - last; got != want {
		b.t.Fatalf("%d firings at %v, want %d", got, time.Unix(0, b.wall).UTC(), want)
	}
}

// restore replaces the machine with one that has only its messages.
func (b *board) restore() {
	store := memstore.New()
	err := b.store.Range(0, func(msg storage.Message) bool {
		_, err := store.Append(msg)
		return err == nil
	})
	if err == nil {
		b.Machine, err = New(b.cfg, b.uid, store)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

func TestScheduleContent(t *testing.T) {
	b := newBoard(t, nil)
	b.schedule("s", "0 0 6 * * *", headerScheduleZone, "Europe/Berlin", headerScheduleSource, "in", headerScheduleTTL, "5m",
		headerScheduleRollup, "sub", HeaderMsgID, "i", "A", "own")
	check := func(day int, from string) {
		t.Helper()
		msg, _, _ := b.latest("out", nil)
		next := fmt.Sprintf("2030-01-0%dT06:00:00+01:00", day)
		want := header("A", from, HeaderScheduler, "s", HeaderScheduleNext, next, HeaderTTL, "5m", HeaderRollup, "sub")
		if s, _ := b.store.Subject("out"); string(msg.Header) != string(want) || string(msg.Data) != from || s.Msgs != 1 {
			t.Fatalf("%d messages, the last with %q and %q", s.Msgs, msg.Header, msg.Data)
		}
	}
	b.expect(5*time.Hour-1, 0)
	b.expect(1, 1)
	check(2, "own")
	apply(t, b.Machine, pub(b.wall, "in", "sampled", "A", "sampled", HeaderExpectedStream, "S"))
	b.expect(72*time.Hour, 1)
	check(5, "sampled")
}

func TestSchedulesEnd(t *testing.T) {
	b := newBoard(t, func(c *api.StreamConfig) { c.MaxMsgSize = 300 })
	for _, on := range []string{"cancelled", "overwritten", "purged", "replaced", "replaced"} {
		b.schedule(on, "@every 1s")
	}
	b.schedule("replaced", "@at 2020-01-01T00:00:00Z")
	b.schedule(strings.Repeat("large", 60), "@every 1s")
	apply(t, b.Machine, pub(b.wall, "note", "", HeaderScheduler, "cancelled", HeaderScheduleNext, "purge"))
	apply(t, b.Machine, pub(b.wall, "overwritten", ""))
	apply(t, b.Machine, (&command.Purge{Subject: "purged"}).AppendTo(nil))
	if r := apply(t, b.Machine, pub(b.wall, "x", "", HeaderScheduler, "note", HeaderScheduleNext, "purge")); r.Refused != api.ErrMessageSchedulesSchedulerInvalid {
		t.Fatalf("cancelling an ordinary message: %v", r.Refused)
	}
	exported := command.IngestMsg{Subject: "exported", Header: header(HeaderSchedule, "@every 1s", headerScheduleTarget, "out")}
	if stored, err := ingestOne(b.Machine, &exported); !stored {
		t.Fatal(err)
	}
	b.expect(time.Hour, 1)
	b.Machine = restarted(t, b.Machine)
	b.expect(time.Hour, 0)
	b.restore()
	b.expect(time.Hour, 0)
	if got := seqs(t, b.Machine); !slices.Equal(got, []uint64{2, 7, 8, 9, 10, 11}) {
		t.Errorf("the stream has %v", got)
	}
}

func TestEndedCopyDoesNotFireAfterRestore(t *testing.T) {
	b := newBoard(t, func(c *api.StreamConfig) { c.AllowMsgSchedules = false })
	for _, in := range []command.IngestMsg{
		{Subject: "s", Header: header(HeaderSchedule, "@at 2020-01-01T00:00:00Z", headerScheduleTarget, "out")},
		{Subject: "out", Header: header(HeaderScheduler, "s", HeaderScheduleNext, "purge")},
	} {
		if stored, err := ingestOne(b.Machine, &in); !stored {
			t.Fatal(err)
		}
	}
	b.cfg.AllowMsgSchedules = true
	b.restore()
	b.expect(time.Hour, 0)
}

func TestEmptySourceDoesNotHideMark(t *testing.T) {
	b := newBoard(t, nil)
	in := command.IngestMsg{Subject: "s", Header: header(HeaderStreamSource, "", HeaderSchedule, "@every 1s", headerScheduleTarget, "out")}
	if stored, err := ingestOne(b.Machine, &in); !stored {
		t.Fatal(err)
	}
	b.restore()
	b.expect(time.Hour, 0)
}

func TestRestoreRepeatsNoFiring(t *testing.T) {
	b := newBoard(t, nil)
	stored := b.wall - int64(150*time.Minute)
	var msgs []storage.Message
	add := func(on string, hdr ...string) {
		msgs = append(msgs, storage.Message{Seq: uint64(len(msgs) + 1), Time: stored, Subject: on, Header: header(hdr...)})
	}
	add("consumed.cron", HeaderSchedule, "@hourly", headerScheduleTarget, "out")
	add("consumed.interval", HeaderSchedule, "@every 1h", headerScheduleTarget, "out")
	add("overdue", HeaderSchedule, "@at 2029-12-31T23:00:00Z", headerScheduleTarget, "out")
	add("missed", HeaderSchedule, "@hourly", headerScheduleTarget, "out")
	add("out", HeaderScheduler, "missed", HeaderScheduleNext, "2029-12-31T23:00:00Z")
	if err := b.load(&command.Load{Time: b.wall, Msgs: msgs}, new(Result)); err != nil {
		t.Fatal(err)
	}
	b.expect(0, 2)
	b.expect(time.Hour, 3)
}

func TestManySchedulesContinue(t *testing.T) {
	const n = 3 * maxFirings
	b := newBoard(t, nil)
	for i := range n {
		b.schedule(fmt.Sprint("s.", i), []string{"@every 1h", "@hourly"}[i%2])
	}
	b.expect(time.Hour, n)
	b.restore()
	b.expect(time.Minute, 0)
	b.expect(59*time.Minute, n)
	apply(t, b.Machine, (&command.Purge{Subject: "out"}).AppendTo(nil))
	if b.Machine = restarted(t, b.Machine); b.Scanned() {
		t.Error("the start has read the messages")
	}
	b.expect(time.Minute, 0)
	b.expect(59*time.Minute, n)
}

func TestSchedulesAndLeaps(t *testing.T) {
	const year = 365 * 24 * time.Hour
	type step struct {
		leap, pass time.Duration
		fires      uint64
	}
	for name, c := range map[string]struct {
		pattern string
		steps   []step
	}{
		"an interval ignores leaps": {"@every 1h", []step{{50 * year, 59 * time.Minute, 0}, {0, time.Minute, 1}, {-100 * year, 59 * time.Minute, 0}, {0, time.Minute, 1}}},
		"no hour fires twice":       {"@hourly", []step{{0, time.Hour, 1}, {-2 * time.Hour, time.Hour, 0}, {0, time.Hour, 0}, {0, time.Hour, 1}}},
		"a wrong year is left":      {"@hourly", []step{{50 * year, 0, 1}, {-50 * year, 59 * time.Minute, 0}, {0, time.Minute, 1}, {0, time.Hour, 1}}},
		"a short visit to the past": {"@hourly", []step{{-60 * year, time.Minute, 0}, {60 * year, time.Minute, 0}, {0, 58 * time.Minute, 1}}},
		"a time waits for the wall": {"@at 2030-01-01T01:00:00Z", []step{{-60 * year, 2 * time.Hour, 0}, {60 * year, 0, 1}, {-2 * time.Hour, 2 * time.Hour, 0}}},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBoard(t, nil)
			b.schedule("s", c.pattern)
			for _, s := range c.steps {
				b.wall += int64(s.leap)
				b.expect(s.pass, s.fires)
				b.Machine = restarted(t, b.Machine)
			}
		})
	}
}
