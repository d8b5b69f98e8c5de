package mqttsession

import (
	"cmp"
	"container/heap"
	"iter"
	"maps"
	"slices"

	"petiole/internal/base/subject"
)

// maxInFlight is the number of packet identifiers.
const maxInFlight = 1<<16 - 1

// Session is the stored state of one client ID. Only the machine changes it.
type Session struct {
	ClientID, Owner string
	Epoch           uint64 // of the latest connection
	Expiry          uint32 // seconds, or Never
	Will            *Will
	WillOnly        bool // the session is not persistent, and holds nothing but its will
	Connected       bool
	ClosedAt        int64 // when the latest connection ended, on the age clock
	Grant           Grant // of the latest connection

	window  int
	subs    map[string]*subscription // by filter
	flights []flight                 // in ascending order of their numbers
	last    uint64                   // the number of the latest flight
	open    []Inbound

	// The fields below follow from the others.

	origin    string  // see Origin; empty until it is needed
	waiting   waiters // while connected: at least those unshared subscriptions for which messages wait
	shared    []*subscription
	retaining int // subscriptions with Retained
	marking   int // subscriptions with options that affect single deliveries
	// marked indexes the unshared ones of those. It is nil until Mark meets more than maxScanned subscriptions.
	marked subject.Filters[*subscription]
}

type subscription struct {
	Subscription
	session *Session
	backlog *backlog // nil if the subscription needs no queue
	next    uint64   // the session has taken the backlog's messages below this sequence; unused if shared
	carried carried
	former  []formerAccess // of a shared subscription, oldest first
	place   int32          // its index in backlog.members
	noEcho  bool           // its backlog leaves out the session's own messages
	waiting bool           // it is in Session.waiting
	rank    int32          // its index there
	head    uint64         // its key there: at most the sequence of its next message
	unseen  uint64         // the connection has declined all returned messages below this sequence; only speeds up the search
}

// flight is a message that has a packet identifier.
type flight struct {
	number   uint64 // counts the session's flights, and determines the packet identifier
	seq      uint64 // 0 once the client has sent PUBREC
	via      string // the filter, if the message is shared or retained
	loan     *loan  // set if the message is shared
	qos      byte
	retained bool
}

func packetOf(number uint64) uint16 { return uint16((number-1)%maxInFlight + 1) }

// flightOf returns the index of the flight with a packet identifier, or -1.
func (s *Session) flightOf(packet uint16) int {
	return slices.IndexFunc(s.flights, func(f flight) bool { return packetOf(f.number) == packet })
}

// launch gives f the next free packet identifier. One must be free.
func (s *Session) launch(f flight) {
	s.last++
	for len(s.flights) > 0 && s.last-s.flights[0].number >= maxInFlight && s.flightOf(packetOf(s.last)) >= 0 {
		s.last++
	}
	f.number = s.last
	s.flights = append(s.flights, f)
}

// hasRoom reports whether the session takes queued messages.
func (s *Session) hasRoom() bool { return s.Connected && s.retaining == 0 && len(s.flights) < s.window }

// forget removes a client's packet from the open ones.
func (s *Session) forget(packet uint16) {
	if i := slices.IndexFunc(s.open, func(in Inbound) bool { return in.Packet == packet }); i >= 0 {
		s.open = removeAt(s.open, i)
	}
}

func (s *Session) insert(sub *subscription) {
	if s.subs == nil {
		s.subs = map[string]*subscription{}
	}
	s.subs[sub.Filter] = sub
	s.count(sub, 1)
	if sub.Group != "" {
		s.shared = append(s.shared, sub)
	}
	if s.Connected {
		sub.setOnline(true)
	}
}

func (s *Session) remove(sub *subscription) {
	sub.setOnline(false)
	delete(s.subs, sub.Filter)
	s.count(sub, -1)
	if sub.waiting {
		heap.Remove(&s.waiting, int(sub.rank))
	}
	if sub.Group != "" {
		s.shared = slices.DeleteFunc(s.shared, func(other *subscription) bool { return other == sub })
	}
}

func (s *Session) count(sub *subscription, delta int) {
	if sub.Retained {
		s.retaining += delta
	}
	if sub.marks() {
		s.marking += delta
		s.indexMarked(sub, delta)
	}
}

func (sub *subscription) marks() bool { return sub.ID != 0 || sub.NoLocal || sub.RetainAsPublished }

// indexMarked adds a subscription to s.marked (1), or removes it (-1).
func (s *Session) indexMarked(sub *subscription, delta int) {
	if s.marked == nil || sub.Group != "" {
		return
	}
	for _, pattern := range sub.Subjects {
		if delta > 0 {
			_ = s.marked.Insert(pattern, "", sub) // an invalid subject matches nothing
		} else {
			s.marked.Remove(pattern, "", sub)
		}
	}
}

// maxScanned is the number of subscriptions up to which a scan is cheaper than an index for each session.
const maxScanned = 32

// candidates returns at least the subscriptions that mark a delivery on subj.
func (s *Session) candidates(subj string) iter.Seq[*subscription] {
	if len(s.subs) <= maxScanned {
		return maps.Values(s.subs)
	}
	if s.marked == nil {
		s.marked = new(subject.Index[*subscription])
		for _, sub := range s.subs {
			if sub.marks() {
				s.indexMarked(sub, 1)
			}
		}
	}
	return slices.Values(s.marked.Plain(subj, nil))
}

func (s *Session) setConnected(connected bool) {
	s.Connected = connected
	for _, sub := range s.subs {
		sub.setOnline(connected)
	}
}

// setOnline adds the subscription to the connected members of its backlog, or removes it.
func (sub *subscription) setOnline(online bool) {
	b := sub.backlog
	if b == nil {
		return
	}
	sub.unseen = 0
	i, found := slices.BinarySearchFunc(b.online, sub, func(x, y *subscription) int {
		return cmp.Or(cmp.Compare(x.session.ClientID, y.session.ClientID), cmp.Compare(x.Filter, y.Filter))
	})
	switch {
	case online && !found:
		b.online = slices.Insert(b.online, i, sub)
		sub.markWaiting()
	case !online && found:
		b.online = slices.Delete(b.online, i, i+1)
	}
}

func (sub *subscription) markWaiting() {
	if !sub.waiting && sub.Group == "" {
		heap.Push(&sub.session.waiting, sub)
	}
}

// waiters is a heap of subscriptions, so that a message costs little however many filters its session has. A
// subscription's next message only gets newer, so its key is corrected only when it comes first.
type waiters []*subscription

func (h waiters) Len() int           { return len(h) }
func (h waiters) Less(i, j int) bool { return h[i].head < h[j].head }

func (h waiters) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].rank, h[j].rank = int32(i), int32(j)
}

func (h *waiters) Push(x any) {
	sub := x.(*subscription)
	sub.waiting, sub.rank, sub.head = true, int32(len(*h)), 0
	*h = append(*h, sub)
}

func (h *waiters) Pop() any {
	last := len(*h) - 1
	sub := (*h)[last]
	sub.waiting, *h = false, slices.Delete(*h, last, last+1)
	return sub
}

// Subscriptions returns the session's subscriptions, sorted by filter.
func (s *Session) Subscriptions() (list []Subscription) {
	for _, filter := range slices.Sorted(maps.Keys(s.subs)) {
		list = append(list, s.subs[filter].Subscription)
	}
	return list
}

// Open returns the client's QoS 2 packets that are not released, oldest first.
func (s *Session) Open() []Inbound { return slices.Clone(s.open) }

// Blocked reports whether messages may be waiting for the client's next acknowledgement.
func (s *Session) Blocked() bool {
	return len(s.waiting) > 0 || slices.ContainsFunc(s.shared, (*subscription).hasShared)
}

// Waits reports whether the subscription with that filter has yet to take a message, or any message if seq is 0.
func (s *Session) Waits(filter string, seq uint64) bool {
	sub := s.subs[filter]
	if sub == nil || sub.backlog == nil || sub.Group != "" {
		return false
	}
	if seq == 0 {
		return sub.backlog.find(sub.next) < len(sub.backlog.entries)
	}
	return sub.next <= seq && sub.backlog.has(seq)
}

// Flight describes a packet in flight to a client.
type Flight struct {
	Number   uint64 // rises with each flight of the session
	Seq      uint64 // the message in the queue; 0 once the client has sent PUBREC
	Via      string // the subscription's filter, if the message is shared or retained
	Packet   uint16
	QoS      byte
	Retained bool
}

func (f *flight) describe() Flight {
	return Flight{Number: f.number, Seq: f.seq, Via: f.via, Packet: packetOf(f.number), QoS: f.qos, Retained: f.retained}
}

// LastFlight returns the number of the latest flight.
func (s *Session) LastFlight() uint64 { return s.last }

// Flights returns at most n packets in flight whose numbers are above after.
func (s *Session) Flights(after uint64, n int) []Flight {
	i, _ := slices.BinarySearchFunc(s.flights, after+1, func(f flight, number uint64) int { return cmp.Compare(f.number, number) })
	list := make([]Flight, min(n, len(s.flights)-i))
	for k := range list {
		list[k] = s.flights[i+k].describe()
	}
	return list
}

// Flight returns the packet in flight that has an identifier.
func (s *Session) Flight(packet uint16) (Flight, bool) {
	if i := s.flightOf(packet); i >= 0 {
		return s.flights[i].describe(), true
	}
	return Flight{}, false
}

// Mark applies the options of the matching subscriptions to a delivery. via is [Flight.Via].
func (s *Session) Mark(d *Delivery, via string) {
	if s.marking == 0 {
		return
	}
	mark := func(sub *subscription) {
		d.RetainAsPublished = d.RetainAsPublished || sub.RetainAsPublished
		if sub.ID != 0 {
			d.IDs = append(d.IDs, sub.ID)
		}
	}
	if via != "" {
		if sub := s.subs[via]; sub != nil {
			mark(sub)
		}
		return
	}
	own, wanted := publishedBy(d.Header, s.ClientID), false
	subs := maps.Values(s.subs) // any of them may want the client's own message
	if !own {
		subs = s.candidates(d.Subject)
	}
	for sub := range subs {
		if sub.Group == "" && (!own || !sub.NoLocal) && matchesAny(sub.Subjects, d.Subject) {
			mark(sub)
			wanted = wanted || sub.QoS > 0
		}
	}
	slices.Sort(d.IDs)
	if own && !wanted {
		d.Step = StepSkip
	}
}

func matchesAny(patterns []string, literal string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return subject.Matches(p, literal) && !hidden(p, literal) })
}

// hidden reports whether MQTT keeps a subject from a pattern that matches it: a leading wildcard
// does not select topics that begin with a dollar sign.
func hidden(pattern, literal string) bool {
	return literal[0] == '$' && (pattern == ">" || pattern == "*" || len(pattern) > 1 && pattern[:2] == "*.")
}
