package main

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"sync"
	"time"

	"petiole/test/interop/programs"
)

// pollInterval is the interval for polling those parts of a server's state whose changes it does
// not announce.
const pollInterval = 3 * time.Millisecond

// pair is an edge and a nats-server that get the same steps.
type pair struct {
	edge, nats *peer
	pace       pace
	// oracle collects the values that nats-server shows while the method confirm repeats a sequence
	// of steps.
	oracle map[sighting]bool
	// passed counts the intended differences found, by name.
	passed map[string]int
	trace  func(format string, args ...any)
}

func newPair(servers programs.Programs, dir string) (*pair, error) {
	p := &pair{pace: brisk, passed: map[string]int{}, trace: func(string, ...any) {}}
	err := p.both(func(first bool) (err error) {
		if first {
			p.edge, err = startPeer(edgeName, servers.Edge, dir)
		} else {
			p.nats, err = startPeer(natsName, servers.NatsServer, dir)
		}
		return err
	})
	if err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func (p *pair) close() {
	if p == nil {
		return
	}
	for _, x := range []*peer{p.edge, p.nats} {
		if x != nil {
			x.close()
		}
	}
}

// both calls f twice concurrently: with first set to true for the edge, and with false for
// nats-server.
func (p *pair) both(f func(first bool) error) error {
	var errs [2]error
	var wg sync.WaitGroup
	wg.Go(func() { errs[0] = f(true) })
	wg.Go(func() { errs[1] = f(false) })
	wg.Wait()
	return errors.Join(errs[:]...)
}

// ask calls f for both servers concurrently, and returns both results.
func ask[T any](p *pair, f func(*peer) (T, error)) (edge, nats T, err error) {
	err = p.both(func(first bool) (err error) {
		if first {
			edge, err = f(p.edge)
		} else {
			nats, err = f(p.nats)
		}
		return err
	})
	return edge, nats, err
}

// difference describes the first point at which the two servers differ.
type difference struct {
	step       int
	before     []step
	after      step
	part       string // what differs: "answer" for the step's response, or else the name of a part of the server's state (see view)
	edge, nats string
	// was is the edge's state before the step, when both servers agreed. ofEdge and ofNats are the
	// servers' states after it. They are not set if the responses already differ.
	was, ofEdge, ofNats snapshot
	// raced is set if this step or an earlier one overlapped a timer (timers.go).
	raced bool
}

func (d *difference) String() string {
	indent := func(s string) string { return strings.ReplaceAll(s, "\n", "\n               ") }
	return fmt.Sprintf("%s\n  edge:        %s\n  nats-server: %s", d.part, indent(d.edge), indent(d.nats))
}

var errorCode = regexp.MustCompile(`error \d+|"err_code":\d+|err_code=\d+`)

// kind classifies a difference. When the steps are shrunk to a minimal case, the difference must
// stay of the same kind.
func (d *difference) kind() string {
	part, _, _ := strings.Cut(d.part, " ")
	return fmt.Sprint(d.after.verb, part, errorCode.FindString(d.edge), errorCode.FindString(d.nats))
}

// run clears both servers and runs the steps. It returns the first unintended difference, or nil.
func (p *pair) run(steps []step) (*difference, error) {
	if err := p.clear(); err != nil {
		return nil, err
	}
	p.edge.stretch, p.nats.stretch = p.pace.stretch, p.pace.stretch
	d := &difference{}
	for i, s := range steps {
		p.trace("%s\n", s)
		d = &difference{step: i, before: steps[:i], after: s, was: d.ofEdge, raced: d.raced}
		result, err := p.compareAnswers(d)
		if err == nil && result == alike {
			result, err = p.compareViews(d)
		}
		switch {
		case err != nil:
			return nil, fmt.Errorf("%s: %w", s, err)
		case result == different:
			return d, nil
		case result == parted:
			return nil, nil
		}
	}
	return nil, nil
}

// verdict is the result of comparing one step.
type verdict int

const (
	alike     verdict = iota // the servers agree, and the next step can run
	parted                   // the servers differ as intended, but their states now differ too, so no further step can run
	different                // the servers differ, and no rule for intended differences explains it
)

// compareAnswers runs the step d.after on both servers, stores their responses in d, and compares
// them.
func (p *pair) compareAnswers(d *difference) (_ verdict, err error) {
	s, start := d.after, time.Now()
	d.part = "answer"
	if d.edge, d.nats, err = ask(p, func(x *peer) (string, error) { return verbs[s.verb](x, s.args, d.step) }); err != nil {
		return different, err
	}
	if _, busy := p.busyUntil(start, time.Now()); busy && s.verb != "wait" && s.verb != "gone" {
		d.raced = true
	}
	p.witness(d.step, view{d.part: d.nats})
	p.trace("  %s\n", strings.ReplaceAll(d.edge, "\n", "\n  "))
	if d.edge != d.nats && !p.meant(d) {
		proven, taken, err := p.severalReasons(d)
		if err != nil || !proven {
			return different, err
		}
		if taken {
			return parted, nil
		}
	}
	if changed(d.edge) != changed(d.nats) {
		return parted, nil
	}
	return alike, nil
}

// compareViews compares the servers' states after the step d.after. If a server's timer is about to
// fire, it waits for that and compares again.
func (p *pair) compareViews(d *difference) (verdict, error) {
	for {
		start := time.Now()
		if err := p.settle(d); err != nil {
			return different, err
		}
		end, busy := p.busyUntil(start, time.Now().Add(stepTime))
		if d.part != "" || !busy {
			break
		}
		time.Sleep(time.Until(end))
	}
	p.witness(d.step, d.ofNats.view)
	switch {
	case d.part == "":
		return alike, nil
	case p.meant(d):
		return parted, nil
	}
	return different, nil
}

func refused(answer string) bool { return errorCode.MatchString(answer) }

// changed reports whether a response says that the request took effect.
func changed(answer string) bool {
	return !refused(answer) && !strings.Contains(answer, `"duplicate":true`)
}

// settle waits until both servers show the same state and have stopped changing, because one server
// may be slower than the other. It stores their states in d. If they still differ at the timeout,
// it also stores the name of the differing part.
func (p *pair) settle(d *difference) (err error) {
	var since time.Time // time of the last change
	for end := time.Now().Add(p.pace.patience); ; time.Sleep(max(pollInterval, time.Since(since)/4)) {
		edge, nats, start := d.ofEdge.view, d.ofNats.view, time.Now()
		if d.ofEdge, d.ofNats, err = ask(p, (*peer).snapshot); err != nil {
			return err
		}
		part, differ := unlike(d.ofEdge.view, d.ofNats.view)
		d.part, d.edge, d.nats = part, d.ofEdge.view[part], d.ofNats.view[part]
		switch {
		case start.After(end.Add(p.pace.patience)): // give up: the servers' states keep changing
			return nil
		case since.IsZero() || !maps.Equal(edge, d.ofEdge.view) || !maps.Equal(nats, d.ofNats.view):
			since = time.Now()
		case differ && start.After(end), !differ && (!d.ofEdge.view.delivers() || start.Sub(since) >= p.pace.rest):
			return nil
		}
	}
}

// clear deletes all streams on both servers, and resets the clients' records of them.
func (p *pair) clear() error {
	_, _, err := ask(p, func(x *peer) (struct{}, error) {
		var names struct{ Streams []string }
		if err := x.ask("STREAM.NAMES", nil, &names); err != nil {
			return struct{}{}, err
		}
		for _, name := range names.Streams {
			if err := x.request("STREAM.DELETE."+name, nil).err(); err != nil {
				return struct{}{}, err
			}
		}
		if err := x.nc.Flush(); err != nil {
			return struct{}{}, err
		}
		x.mail.clear()
		x.seen.clear()
		return struct{}{}, nil
	})
	return err
}
