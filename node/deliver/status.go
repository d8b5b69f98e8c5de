package deliver

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// How long an obstacle lasts before it is a condition.
const (
	failingAfter = 30 * time.Second // longer than an election
	pausedAfter  = 5 * time.Minute
	differsAfter = 5 * time.Minute // an operator reloads one node after the other
)

// obstacle says why a deliverer does not go on. Only the deliverer sets it.
type obstacle struct{ atomic.Pointer[delay] }

type delay struct {
	cause string
	since time.Time
}

// set changes the cause. An empty one ends the obstacle.
func (o *obstacle) set(cause string) {
	if cause == "" {
		o.Store(nil)
	} else {
		o.Store(&delay{cause, cmp.Or(o.get().since, time.Now())})
	}
}

func (o *obstacle) get() delay { return *cmp.Or(o.Load(), &delay{}) }

// after returns the cause if the obstacle has lasted that long, or "".
func (o *obstacle) after(d time.Duration) string {
	if now := o.get(); time.Since(now.since) >= d {
		return now.cause
	}
	return ""
}

// Status describes a deliverer at one node. Only the stream's leader has figures.
type Status struct {
	Account  string   `json:"account,omitempty"`
	Stream   string   `json:"stream"`
	Subjects []string `json:"subjects"`
	Prefix   string   `json:"prefix,omitempty"`
	Active   bool     `json:"active"` // this node leads the stream, and has the position
	Waiting  uint64   `json:"waiting_msgs"`
	Expired  uint64   `json:"expired_msgs"`
	Lost     uint64   `json:"lost_msgs"`            // without what an import counts itself
	Paused   string   `json:"paused_for,omitempty"` // the subscriber for which it waits
	Error    string   `json:"error,omitempty"`
	Summary  string   `json:"summary"`
}

// Status describes the deliverers. s may be nil.
func (s *Set) Status() (list []Status) {
	if s != nil {
		for _, d := range s.list() {
			list = append(list, d.status())
		}
	}
	return list
}

func (d *deliverer) status() Status {
	spec := d.spec.Load()
	s := Status{Account: shownAccount(d.id), Stream: d.id.Name, Subjects: spec.Subjects, Prefix: spec.Prefix}
	st, ok := d.set.o.Engine.StreamOf(d.id.Account, d.id.Name)
	if !ok {
		s.Summary = "the stream does not exist yet"
		if spec.MayBeElsewhere {
			s.Summary += ", or is on other nodes or in another cluster"
		}
		return s
	}
	s.Error = d.failing.after(failingAfter)
	if err := cmp.Or(unsuitable(spec, st.SharedConfig()), spec.Check(st.SharedConfig())); err != nil {
		s.Error = err.Error()
	}
	switch info := st.DeliverInfo(); {
	case !st.Leading():
		s.Summary = "the stream's leader delivers"
	case info == nil:
		s.Summary = "it has not begun"
	default:
		t := tallyOf(info)
		s.Active = true
		s.Waiting = info.NumPending
		s.Expired = t.Expired
		s.Lost = t.Lost
		s.Paused = escape.Line(d.paused.get().cause)
		s.Summary = fmt.Sprintf("%d waiting, %d expired, %d lost", s.Waiting, s.Expired, s.Lost)
		if t.Restore && d.set.o.Retained() != nil {
			s.Summary += "; earlier retained values are still to come"
		}
	}
	s.Error = escape.Line(s.Error)
	if s.Error != "" {
		s.Summary += "; " + s.Error
	} else if s.Paused != "" {
		s.Summary += "; it waits for " + s.Paused
	}
	return s
}

// Conditions lists the present problems. Losses go to [Options.RecordEvent]. s may be nil.
func (s *Set) Conditions() (list health.List) {
	if s == nil {
		return nil
	}
	for _, d := range s.list() {
		if cause := d.status().Error; cause != "" {
			list.Add(condition(health.DeliveryFailing, d.id, "is not delivered: %s", cause))
		} else if node := d.differs.after(differsAfter); node != "" {
			list.Add(condition(health.DeliveryFailing, d.id, "has another `deliver` at node %s, which may become its leader: give all nodes the same, and reload", node))
		}
		if client := d.paused.after(pausedAfter); client != "" {
			list.Add(condition(health.DeliveryPaused, d.id, "has waited five minutes to deliver to %s: let that connect and read, or end its subscription", client))
		}
		list = append(list, d.bridgeNotes()...)
		if at, ok := d.wentBack(); ok {
			list.Add(condition(health.DeliveryRepeats, d.id, "was restored, so subscribers may get the messages since the backup again: check for repeated work").Occurred(1, at))
		}
	}
	for _, st := range s.o.Engine.Streams() {
		id := accounts.StreamID{Account: st.Account(), Name: st.Name()}
		if !st.Leading() || s.find(id) != nil {
			continue
		}
		if info := st.DeliverInfo(); info != nil && info.NumPending > 0 {
			list.Add(condition(health.DeliveryLeft, id, "has undelivered messages, but no `deliver` here: set it again, or run `nats consumer rm %s %s`", id.Name, api.DeliverConsumer))
		}
	}
	return list
}

// Refilled notes that an edge sends messages to a stream again. That covers the restores that wentBack leaves out.
func (s *Set) Refilled(account, stream string) {
	d := s.find(accounts.StreamID{Account: account, Name: stream})
	if d == nil {
		return
	}
	if _, reported := d.wentBack(); !reported {
		s.o.RecordEvent(condition(health.DeliveryRepeats, d.id, "was restored or created again, and edges resend messages that subscribers may have had: check for repeated work").Occurred(1, time.Now()))
	}
}

// wentBack reports whether a restore has set the position back within the last day.
func (d *deliverer) wentBack() (at time.Time, ok bool) {
	e := d.set.o.Engine
	st, ok := e.StreamOf(d.id.Account, d.id.Name)
	if !ok || !st.Leading() {
		return at, false
	}
	at, ok = e.WentBack(st)
	info := st.DeliverInfo()
	return at, ok && info != nil && info.Created.Before(at)
}

// condition returns a condition whose text begins with the stream.
func condition(code health.Code, id accounts.StreamID, format string, args ...any) health.Condition {
	text := "stream " + accounts.Label(shownAccount(id), id.Name) + " " + fmt.Sprintf(format, args...)
	return code.New("%s", escape.Line(text)).Of(health.Object{Type: "stream", Account: shownAccount(id), Name: id.Name})
}

func shownAccount(id accounts.StreamID) string {
	if id.Account == broker.GlobalAccount {
		return ""
	}
	return id.Account
}
