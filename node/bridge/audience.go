package bridge

import (
	"slices"
	"time"
)

// A broker of MQTT 5 may say that a message has had no subscriber. After its restart that is a loss. With a rule engine
// it is the usual answer, and for an odd topic it lasts. This file tells the three apart. It reads no clock.

const (
	// maxMisses is how often other topics of a filter may pass a message, before its own counts as one that nobody takes.
	maxMisses = 2
	// maxUntaken bounds the topics of that kind that a bridge remembers for one filter.
	maxUntaken = 10_000
	// otherTopicEvery says which probes try another topic than the oldest message's. That may be one that nobody takes.
	otherTopicEvery = 5
)

// audience is what a bridge knows about the subscribers of one filter at the other broker.
type audience struct {
	facts
	untaken  map[string]bool
	reported time.Time // when the alarm for messages without a subscriber was last raised

	// These fields belong to one splice.
	waiting []*flight // in the session's order
	since   time.Time // when the first began to wait; it outlasts a splice, and is zero if none waits
	probes  int
}

// facts are the part of an audience that the session keeps.
type facts struct {
	heard     bool // the broker has had a subscriber
	unawaited bool // the operator has ended the wait for one
	accepted  bool // the operator has seen that messages have none
}

// holdsBack reports whether an earlier message of f's topic waits.
func (a *audience) holdsBack(f *flight) bool {
	return slices.ContainsFunc(a.waiting, func(w *flight) bool { return w.number < f.number && w.topic == f.topic })
}

// awaits reports whether a message without a subscriber must wait for one.
func (a *audience) awaits(f *flight) bool { return a.heard && !a.unawaited && !a.untaken[f.topic] }

// park lets a message wait.
func (a *audience) park(now time.Time, f *flight) {
	i, _ := slices.BinarySearchFunc(a.waiting, f, bySessionOrder)
	a.waiting = slices.Insert(a.waiting, i, f)
	if a.since.IsZero() {
		a.since = now.Truncate(time.Second)
	}
}

// probe removes the waiting message that is to be tried again. There must be one.
func (a *audience) probe() *flight {
	var firsts []int // of each topic
	for i, f := range a.waiting {
		if !a.holdsBack(f) {
			firsts = append(firsts, i)
		}
	}
	i := 0
	if a.probes++; a.probes%otherTopicEvery == 0 {
		i = firsts[a.probes/otherTopicEvery%len(firsts)]
	}
	f := a.waiting[i]
	a.waiting = slices.Delete(a.waiting, i, i+1)
	return f
}

// hear records that a subscriber has got a message on that topic, and returns the messages that wait no longer.
func (a *audience) hear(topic string) []*flight {
	a.heard = true
	delete(a.untaken, topic)
	for _, f := range a.waiting {
		switch {
		case f.topic == topic:
			f.misses = 0
		case f.unheard:
			f.misses++
		}
		if f.unheard = false; f.misses >= maxMisses {
			a.giveUp(f.topic)
		}
	}
	return a.release()
}

func (a *audience) giveUp(topic string) {
	if a.untaken == nil || len(a.untaken) >= maxUntaken {
		a.untaken = map[string]bool{}
	}
	a.untaken[topic] = true
}

// release ends the wait, and returns the messages.
func (a *audience) release() []*flight {
	list := a.waiting
	a.waiting, a.since = nil, time.Time{}
	return list
}
