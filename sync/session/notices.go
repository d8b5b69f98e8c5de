package session

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"sync"

	"petiole/sync/frame"
	"petiole/sync/window"
)

// notices holds the notices that wait for the upkeep: one for each topic.
type notices struct {
	mu      sync.Mutex
	waiting []*notice
}

type notice struct {
	topic string
	data  []byte
	items map[string]struct{} // in place of data; see NotifyItem
	size  int                 // bytes of the items
}

// prompt reports whether a service has exempted the topic from the upkeep's pace.
func (s *Session) prompt(topic string) bool {
	for i := range s.services {
		if slices.Contains(s.services[i].Prompt, topic) {
			return true
		}
	}
	return false
}

// Notify sends a request that wants no response, unless the peer is too old for requests. If the topic
// is not [Service.Prompt], the notice may wait, and the next one of its topic then replaces it.
func (s *Session) Notify(topic string, data []byte) {
	s.notify(topic, data, func(n *notice) { n.data = bytes.Clone(data) })
}

// NotifyItem is Notify for a topic whose notices are lists, with one item in a line. Items that wait
// join one notice.
func (s *Session) NotifyItem(topic string, item []byte) {
	s.notify(topic, item, func(n *notice) {
		if n.items == nil {
			n.items = map[string]struct{}{}
		}
		if _, known := n.items[string(item)]; !known {
			n.items[string(item)], n.size = struct{}{}, n.size+len(item)+1
		}
		if n.size > maxOutbox {
			s.cancel(&frame.Error{Code: frame.CodeTooLarge, Text: "too many notices wait for the link's budget"})
		}
	})
}

// notify sends a notice, or calls merge with the waiting one of its topic.
func (s *Session) notify(topic string, data []byte, merge func(*notice)) {
	if !s.Has(frame.FeatureRequests) {
		return
	}
	if s.prompt(topic) {
		s.Send((&frame.Request{Topic: topic, Data: data}).Append)
		return
	}
	q := &s.notices
	q.mu.Lock()
	if len(q.waiting) == 0 && !s.conn.Postponed(window.Requests) {
		q.mu.Unlock() // the outbox takes its lock first
		s.conn.Charge(window.Requests, len(topic)+len(data))
		s.Send((&frame.Request{Topic: topic, Data: data}).Append)
		return
	}
	defer q.mu.Unlock()
	i := slices.IndexFunc(q.waiting, func(n *notice) bool { return n.topic == topic })
	if i < 0 {
		i, q.waiting = len(q.waiting), append(q.waiting, &notice{topic: topic})
	}
	merge(q.waiting[i])
}

// appendNotices appends the waiting notices, if they may pass.
func (s *Session) appendNotices(dst []byte) []byte {
	q := &s.notices
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 || s.conn.Postponed(window.Requests) {
		return dst
	}
	before := len(dst)
	for _, n := range q.waiting {
		if n.items != nil {
			n.data = []byte(strings.Join(slices.Sorted(maps.Keys(n.items)), "\n"))
		}
		dst = (&frame.Request{Topic: n.topic, Data: n.data}).Append(dst)
	}
	q.waiting = nil
	s.conn.Charge(window.Requests, len(dst)-before)
	return dst
}
