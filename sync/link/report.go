package link

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"petiole/internal/accounts"
	"petiole/internal/fleet"
	secrets "petiole/internal/secret"
	"petiole/sync/frame"
	"petiole/sync/replay"
)

// What only the edge knows of itself it tells its hub: what waits for an export, its disk, its
// clock, what went wrong. An export that keeps up has nothing to tell, so that an idle link, or
// a quiet one, costs no more for it.

// report is one of the documents that the hub has of an edge: about the edge itself, or about
// one of its exports. A later one takes its place.
type report struct {
	// Export counts exports from 1, as the edge's configuration does; 0: the edge itself.
	Export int           `json:"n"`
	Is     *fleet.Export `json:"export,omitempty"`
	// Sending is the part of the ledger's stored messages that is from the stream being sent. The
	// hub puts its own count in its place, so that progress needs no report.
	Sending *uint64 `json:"sending,omitempty"`

	Disk   *fleet.Disk   `json:"disk,omitempty"`
	Clock  time.Time     `json:"clock,omitzero"` // what the edge's says
	Errors []fleet.Error `json:"errors,omitempty"`
}

// Limits of what is told.
const (
	maxErrors    = 3
	maxErrorText = 400 // bytes
)

// How grave it is that the hub does not know something.
const (
	same   = iota
	slight // it goes along with something else
	grave  // it goes soon
)

const (
	// gravePause and slightPause are between reports. With the time that it takes to see that
	// an export does not keep up, the hub knows within 5 s.
	gravePause  = time.Second
	slightPause = 4 * time.Second
	// keepsUp is how long a message may be on its way before its export is behind.
	keepsUp = 2 * time.Second
	// busySteps is for how many steps in a row packets come if it is not but a ping's answer.
	busySteps = 3
	// clockAgain is after how long the clock is told again: it may run fast or slow.
	clockAgain = time.Hour
)

// than says how much changes for somebody who knows r0.
func (r *report) than(r0 *report) int {
	if r0 == nil {
		return grave
	}
	if r.Is != nil {
		return max(exportChange(r0.Is, r.Is), ledgerChange(r0, r))
	}
	was := r0.Clock.Add(r.Clock.Sub(r0.Clock)) // by the steady clock; Round(0) is the one that people set
	set := r.Clock.Round(0).Sub(was.Round(0)).Abs()
	switch {
	case r.Disk.Full != r0.Disk.Full, r.Disk.Limit != r0.Disk.Limit, !slices.EqualFunc(r.Errors, r0.Errors, func(a, b fleet.Error) bool { return a.Text == b.Text }):
		return grave
	case differs(float64(r0.Disk.Free), float64(r.Disk.Free), 20), r.Disk.Size != r0.Disk.Size,
		len(r.Errors) > 0 && !r.Errors[0].Time.Equal(r0.Errors[0].Time), set > time.Second, r.Clock.Sub(r0.Clock) > clockAgain:
		return slight
	}
	return same
}

func exportChange(a, b *fleet.Export) int {
	switch {
	case a.Stream != b.Stream, a.To != b.To, a.Error != b.Error, !slices.Equal(a.Subjects, b.Subjects),
		(a.Waiting == 0) != (b.Waiting == 0), (a.Lost == 0) != (b.Lost == 0), differs(float64(a.Waiting), float64(b.Waiting), 8):
		return grave
	case a.Waiting != b.Waiting, a.Lost != b.Lost, !a.Oldest.Equal(b.Oldest), differs(a.Comes, b.Comes, 8):
		return slight
	}
	return same
}

// ledgerChange is exportChange for the ledger. New losses and refusals go soon, unless they add
// little to others of the last minute.
func ledgerChange(r0, r *report) int {
	a, b := r0.Is.Counts(), r.Is.Counts()
	if r0.Sending != nil && r.Sending != nil {
		a.Stored, b.Stored = a.Stored-*r0.Sending, b.Stored-*r.Sending
	}
	a.Waiting, b.Waiting = 0, 0
	switch {
	case (r0.Sending == nil) != (r.Sending == nil), r0.Is.Epoch != r.Is.Epoch, r0.Is.Provisional != r.Is.Provisional, a.Stored != b.Stored:
		return grave
	case a == b:
		return same
	}
	news := func(a, b fleet.Count) bool {
		return differs(float64(a.Msgs), float64(b.Msgs), 8) || a.Unknown != b.Unknown || b.Last.Sub(a.Last) > time.Minute
	}
	for c := range a.Lost {
		if news(a.Lost[c], b.Lost[c]) {
			return grave
		}
	}
	if news(a.Refused, b.Refused) {
		return grave
	}
	return slight
}

// differs reports whether b is off a by more than one part in n.
func differs(a, b, n float64) bool { return max(a-b, b-a)*n > max(a, 0) && a != b }

// teller decides what a hub is told, and when. It has no clock and does no I/O.
type teller struct {
	told map[int]*report // what the hub has
	last time.Time       // when it was told anything
}

// next returns what to tell of the state that there is now. With along, packets leave anyway.
func (t *teller) next(now time.Time, state []*report, along bool) (tell []*report) {
	worst := same
	for _, r := range state {
		if how := r.than(t.told[r.Export]); how > same {
			tell = append(tell, r)
			worst = max(worst, how)
		}
	}
	pause := now.Sub(t.last)
	if worst == same || worst == slight && (!along || pause < slightPause) || pause < gravePause {
		return nil
	}
	if t.told == nil {
		t.told = map[int]*report{}
	}
	for _, r := range tell {
		t.told[r.Export] = r
	}
	t.last = now
	return tell
}

// encode returns the document, without what makes it too long.
func (r *report) encode() []byte {
	brief := *r
	brief.Clock = r.Clock.Truncate(time.Millisecond).UTC()
	r = &brief
	for {
		b, err := json.Marshal(r)
		if err == nil && len(b) <= frame.MaxReport {
			return b
		}
		short := *r
		switch {
		case r.Is != nil && len(r.Is.Subjects) > 0:
			x := *r.Is
			x.Subjects = x.Subjects[:len(x.Subjects)/2]
			short.Is = &x
		case r.Is != nil && r.Is.Error != "":
			x := *r.Is
			x.Error = shorten(x.Error, len(x.Error)/2)
			short.Is = &x
		case len(r.Errors) > 0:
			short.Errors = r.Errors[:len(r.Errors)-1]
		default:
			return nil // names as long as no stream has
		}
		r = &short
	}
}

// gauge watches whether an export keeps up.
type gauge struct {
	lasts   []uint64 // where the stream ended at the last steps, the latest last
	through uint64
	comes   replay.Meter
	behind  bool
	moved   bool      // something was acknowledged in the last step
	at      time.Time // when that was last so
}

// step notes how far stream and hub are. So many steps are how long a message may take.
func (g *gauge) step(now time.Time, last, through uint64, steps int) {
	if n := len(g.lasts); n > 0 && last > g.lasts[n-1] {
		g.comes.Add(now, last-g.lasts[n-1], 0)
	} else if n == 0 {
		g.comes.Add(now, 0, 0)
	}
	g.behind = len(g.lasts) >= steps && through < g.lasts[len(g.lasts)-steps]
	if g.moved = through != g.through; g.moved {
		g.through, g.at = through, now
	}
	if over := len(g.lasts) + 1 - steps; over > 0 {
		g.lasts = append(g.lasts[:0], g.lasts[over:]...)
	}
	g.lasts = append(g.lasts, last)
}

// observer watches the edge's exports, and keeps its hub informed.
type observer struct {
	e    *Edge
	disk func() fleet.Disk

	mu     sync.Mutex // guards what follows
	gauges []gauge
	curve  fleet.Curve
}

// position returns where the stream ends, and how far the hub has it.
func (x *exporter) position() (last, through uint64) {
	x.mu.Lock()
	src, through := x.src, x.through
	x.mu.Unlock()
	if src == nil {
		return through, through
	}
	return src.DurableState().Last, through
}

// run observes until ctx ends.
func (o *observer) run(ctx context.Context) {
	step := o.e.conf.Timing.Idle / watchTicks
	tick := time.NewTicker(step)
	defer tick.Stop()
	var (
		of    *session // whom reports go to
		tell  teller
		wire  frame.Reporter
		heard uint64    // packets
		since time.Time // when the last of them came
		busy  int       // steps in a row with some
	)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		now := time.Now()
		moved := o.look(now, step)
		o.e.ledgers.Update(now)
		o.e.saveLedgers(now)
		o.e.mu.Lock()
		s := o.e.session
		o.e.mu.Unlock()
		if s == nil || !s.isReady() || s.welcome.Features&frame.FeatureReport == 0 {
			continue
		}
		if s != of {
			of, tell, wire, heard = s, teller{}, frame.Reporter{}, 0
		}
		if n := s.received(); n != heard {
			heard, since = n, now
			busy++
		} else {
			busy = 0
		}
		// A report just before a ping is due takes its place. Where packets go to and fro for
		// other reasons, one more now and then is nothing.
		ping := o.e.conf.Timing.Ping
		along := moved || now.Sub(since) >= ping-2*step || busy > busySteps && now.Sub(tell.last) >= ping
		for _, r := range tell.next(now, o.state(now), along) {
			if doc := r.encode(); doc != nil {
				s.out.add(func(b []byte) []byte { return wire.Append(b, doc) })
			}
		}
	}
}

// look brings the gauges up to date. It reports whether messages flow.
func (o *observer) look(now time.Time, step time.Duration) (moved bool) {
	steps := int((keepsUp + o.e.conf.Linger + step - 1) / step)
	o.mu.Lock()
	defer o.mu.Unlock()
	var waiting int64
	for i, x := range o.e.exports {
		last, through := x.position()
		g := &o.gauges[i]
		g.step(now, last, through, min(steps, 60))
		moved = moved || g.moved
		if last > through && g.behind {
			waiting += int64(last - through)
		}
	}
	o.curve.Note(now, waiting)
	return moved
}

// state returns all that the hub is to know.
func (o *observer) state(now time.Time) []*report {
	st := o.e.snapshot(now)
	disk := fleet.Disk{Free: -1}
	if o.disk != nil {
		disk = o.disk()
	}
	list := []*report{{Disk: &disk, Clock: now, Errors: st.errors()}}
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range st.Exports[:min(len(st.Exports), frame.MaxOffers)] {
		x, v := st.Exports[i].fleet(now, &o.gauges[i]), st.Exports[i].view
		if !o.gauges[i].behind && v.Queued == 0 { // the hub knows how fast it comes
			x.Ledger.Waiting, x.Waiting, x.WaitingBytes, x.Oldest, x.Comes = 0, 0, 0, time.Time{}, 0
		}
		// An older hub reads the summary, and adds the messages that it has rejected.
		x.Lost, x.Rejected, x.LostLast = x.Lost-x.Rejected, 0, time.Time{}
		x.Leaves = 0
		x.Stream, x.Error = accounts.Label(st.Exports[i].Account, st.Exports[i].Stream), bounded(x.Error)
		list = append(list, &report{Export: i + 1, Is: &x, Sending: v.Sending})
	}
	return list
}

// bounded returns the text of an error without secrets, and not too long.
func bounded(text string) string {
	return shorten(secrets.MaskKeys(text), maxErrorText)
}

// errors returns what went wrong last, the newest first.
func (s *EdgeStatus) errors() []fleet.Error {
	var list []fleet.Error
	add := func(at time.Time, text string) {
		if text != "" {
			list = append(list, fleet.Error{Time: at.Round(0), Text: bounded(text)})
		}
	}
	add(s.LastErrorTime, s.LastError)
	for i := range s.Exports {
		if x := &s.Exports[i]; !x.Retired { // that error is a state, without a time
			add(x.LastErrorTime, x.LastError)
		}
	}
	slices.SortStableFunc(list, func(a, b fleet.Error) int { return b.Time.Compare(a.Time) })
	return list[:min(len(list), maxErrors)]
}

// Fleet describes the edge as it knows itself; its version and name are for others to add.
func (e *Edge) Fleet() fleet.Edge {
	now := time.Now()
	st := e.Status()
	f := st.Fleet(now)
	o := e.observer
	if o.disk != nil {
		f.Disk = o.disk()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range e.exports {
		f.Exports[i] = st.Exports[i].fleet(now, &o.gauges[i])
	}
	f.History = o.curve.Values()
	return f
}
