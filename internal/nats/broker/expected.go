package broker

import (
	"slices"
	"sync"
	"sync/atomic"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/callout"
)

// Expectation says that a stream captures some subjects, whether or not it is subscribed to them
// now. A stream that is offline or not yet created has no subscription, and a [Confirmation] must not
// take that for success. Messages without a confirmation ignore expectations.
type Expectation struct {
	acc    *Account
	stream string
	queue  bool
	atHub  bool
	reason string                      // see Lack.Reason
	remote *remoteCapture              // nil unless the stream is in another cluster
	set    atomic.Pointer[subject.Set] // see Select

	mu       sync.Mutex
	subjects []string
}

const reasonNotServing = "the stream is out of service, or has no leader"

// ExpectStream returns an expectation, as yet without subjects, for a stream that calls [Msg.Join].
func (a *Account) ExpectStream(name string) *Expectation {
	return &Expectation{acc: a, stream: name, reason: reasonNotServing}
}

// ExpectExports is [Account.ExpectStream] for the subjects of exports, which any stream may store.
func (a *Account) ExpectExports() *Expectation {
	return &Expectation{acc: a, reason: "an export lists the subject, but no stream stores it; status shows why"}
}

// HubStream stands for the hub's stream in confirmations. No real stream has a name with spaces.
const HubStream = "at the hub"

// ExpectAtHub is [Account.ExpectStream] for subjects that a stream of the hub may have. Their messages lack it with
// [Unavailable] while the expectation lasts, unless a local stream has the subject.
func (a *Account) ExpectAtHub(reason string) *Expectation {
	return &Expectation{acc: a, stream: HubStream, atHub: true, reason: reason}
}

// Set replaces the subjects in one step. They must be valid. Set(nil) ends the expectation.
func (x *Expectation) Set(subjects []string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	subjects = slices.Compact(slices.Sorted(slices.Values(subjects)))
	if slices.Equal(subjects, x.subjects) {
		return
	}
	if x.acc.expected.Load() == nil {
		var index subject.Filters[*Expectation] = &subject.Index[*Expectation]{Private: MadeByLink}
		x.acc.expected.CompareAndSwap(nil, &index)
	}
	(*x.acc.expected.Load()).Exchange(x.places(x.subjects, subjects), x.places(subjects, x.subjects))
	x.subjects = subjects
}

// expectations returns those that match a literal subject.
func (a *Account) expectations(subj []byte) []*Expectation {
	if index := a.expected.Load(); index != nil {
		return (*index).PlainBytes(subj)
	}
	return nil
}

// Select is [Expectation.Set] for subjects with exceptions.
func (x *Expectation) Select(set subject.Set) {
	x.set.Store(&set)
	x.Set(set.Subjects)
}

// leavesOut reports whether subj is one of the exceptions.
func (x *Expectation) leavesOut(subj []byte) bool {
	set := x.set.Load()
	return set != nil && subject.LeftOut(*set, subj)
}

// places returns the index entries for the subjects that are not in the sorted list except.
func (x *Expectation) places(subjects, except []string) (list []subject.Place[*Expectation]) {
	for _, s := range subjects {
		if _, found := slices.BinarySearch(except, s); !found {
			list = append(list, subject.Place[*Expectation]{Subject: s, V: x})
		}
	}
	return list
}

// checkExpected tells the confirmation of m which streams of the account must have joined it. It runs
// after the routing, so a stream that is created meanwhile causes at worst a needless retry.
// queueServed means that the queue has seen the message, and so need not have joined.
func (a *Account) checkExpected(m *message, queueServed bool) {
	if string(m.subj) == callout.Subject {
		return
	}
	found := a.expectations(m.to)
	for _, named := range [...]bool{true, false} { // a stream's name explains more than an export does
		for _, x := range found {
			if x.remote != nil || named != (x.stream != "") || x.queue && queueServed || x.leavesOut(m.to) {
				continue
			}
			t := target{stream: accounts.StreamID{Account: a.name, Name: x.stream}}
			if !x.queue {
				t.subject = string(m.subj)
			}
			if x.atHub {
				m.src.confirmation.expectAtHub(t, x.reason)
			} else {
				m.src.confirmation.expect(t, x.reason)
			}
		}
	}
}
