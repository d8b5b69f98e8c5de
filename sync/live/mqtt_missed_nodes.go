package live

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"petiole/internal/broker"
	"petiole/internal/subject"
	"petiole/storage/metadb"
	"petiole/sync/live/traffic"
)

// One node of a cluster counts for an absent edge: the owner of its record. That is the edge's last node, which sends
// the record to the others. They keep it on disk, and one of them adopts it when the owner is down.

const (
	// adoptStagger is how long a node waits for each node with a lower name, which then usually adopts first.
	adoptStagger = 250 * time.Millisecond
	// adoptAfterUp is the time that the other nodes get to connect after a start.
	adoptAfterUp = 3 * time.Second
	shareTimeout = 10 * time.Second
	sharePage    = 256 // records in one request
)

// ownership orders the records of an edge. Later subscriptions win, and then later adoptions.
type ownership struct {
	Saved     int64  `json:"saved"` // in Unix nanoseconds
	Adoptions int    `json:"adoptions,omitempty"`
	Node      string `json:"node"`
}

// owner returns the zero value for a record that a single hub has written.
func (s *savedInterest) owner() ownership { return *cmp.Or(s.Owner, &ownership{}) }

func (o ownership) beats(other ownership) bool {
	return cmp.Or(cmp.Compare(o.Saved, other.Saved), cmp.Compare(o.Adoptions, other.Adoptions), cmp.Compare(other.Node, o.Node)) > 0
}

func (h *Hub) owns(s *savedInterest) bool {
	return h.o.Nodes == nil || s.Owner == nil || s.Owner.Node == h.o.Nodes.Name()
}

// isEmpty reports whether the record only cancels earlier ones.
func (s *savedInterest) isEmpty() bool { return s.Edge == nil || len(s.Entries)+len(s.Edge.Up) == 0 }

func (s *savedInterest) device() traffic.Device {
	return traffic.Device{Account: s.Edge.Account, Key: s.Edge.Key}
}

// records returns the edges' records whose keys begin with prefix. With an error it still returns the readable ones.
func (h *Hub) records(prefix string) (list []savedInterest, err error) {
	var malformed error
	err = h.o.Meta.ForEach(edgesBucket, prefix, func(_ string, doc []byte) error {
		var s savedInterest
		if err := json.Unmarshal(doc, &s); err != nil {
			malformed = err
		} else if s.Edge != nil {
			list = append(list, s)
		}
		return nil
	})
	return list, cmp.Or(err, malformed)
}

// recordOf returns the zero value if the edge has no readable record.
func (h *Hub) recordOf(key string) savedInterest {
	if list, _ := h.records(key); len(list) > 0 {
		return list[0]
	}
	return savedInterest{}
}

func (h *Hub) storeRecords(list ...savedInterest) {
	var kvs []metadb.KV
	for _, s := range list {
		doc, _ := json.Marshal(s) // cannot fail: only strings, numbers and the present time
		kvs = append(kvs, metadb.KV{Key: recordKey(s.device()), Value: doc})
		h.recorded.Store(s.device(), time.Now())
	}
	for part := range slices.Chunk(kvs, traffic.MaxSaved) {
		_ = h.o.Meta.Put(edgesBucket, part...) // the node then counts by older subscriptions
	}
}

// saveRecord saves a.saved, and makes this node the owner. If a.saved is empty, it cancels the record.
func (h *Hub) saveRecord(a *absence) {
	h.recording.Lock()
	defer h.recording.Unlock()
	a.mu.Lock()
	doc, linked := a.saved, a.linked.Load()
	a.mu.Unlock()
	old := h.recordOf(a.key)
	var next savedInterest
	o := old.owner()
	o.Saved, o.Adoptions = max(time.Now().UnixNano(), o.Saved+1), 0
	if json.Unmarshal([]byte(doc), &next) != nil {
		if old.isEmpty() || !linked && !h.owns(&old) {
			return
		}
		if h.o.Nodes == nil {
			_ = h.o.Meta.Put(edgesBucket, metadb.KV{Key: a.key}) // the next start then expires the record again
			return
		}
		next.Edge = &savedEdge{Account: old.Edge.Account, Key: old.Edge.Key}
		if !linked { // another node may have later subscriptions
			o = old.owner()
			o.Adoptions++
		}
	}
	if h.o.Nodes != nil {
		o.Node, next.Owner = h.o.Nodes.Name(), &o
		go h.share([]savedInterest{next}, false, h.o.Nodes.PeerNames()...)
	}
	h.storeRecords(next)
}

// share sends records to other nodes. With exchange, those send their own in return. A node that is down gets them
// from [Hub.NodeUp].
func (h *Hub) share(list []savedInterest, exchange bool, nodes ...string) {
	var requests []relayRequest
	for page := range slices.Chunk(list, sharePage) {
		requests = append(requests, relayRequest{Records: page})
	}
	if exchange {
		requests = append(requests, relayRequest{RecordsFor: h.o.Nodes.Name()})
	}
	var calls sync.WaitGroup
	for _, node := range nodes {
		calls.Go(func() {
			for _, req := range requests {
				data, _ := json.Marshal(req) // cannot fail: see storeRecords
				ctx, cancel := context.WithTimeout(context.Background(), shareTimeout)
				_, err := h.o.Nodes.Call(ctx, node, RelayService, data)
				if cancel(); err != nil {
					return
				}
			}
		})
	}
	calls.Wait()
}

// shareOwn sends a node all records that this one owns.
func (h *Hub) shareOwn(node string, exchange bool) {
	list, _ := h.records("") // the start has logged a damaged record
	list = slices.DeleteFunc(list, func(s savedInterest) bool { return !h.owns(&s) })
	for i := range list {
		list[i].Owner = cmp.Or(list[i].Owner, &ownership{Node: h.o.Nodes.Name()})
	}
	h.share(list, exchange, node)
}

// NodeUp exchanges the records of absent edges with another node. Call it for each node that is up once
// [Hub.ServeRelay] is served, and for each that comes up later. It does not block.
func (h *Hub) NodeUp(node string) {
	h.rescanRetained()
	if h.o.Meta != nil {
		go h.shareOwn(node, true)
		h.adoptAfter(adoptAfterUp)
	}
}

// RouteBroken reports a doubt if an edge wanted one of the MQTT messages that this node has sent to another one since
// the given time. That node may have neither sent nor counted them. subjects has their subjects by account.
func (h *Hub) RouteBroken(node string, since time.Time, subjects map[string][]string) {
	if h.o.Meta == nil || h.stopped.Load() {
		return
	}
	list, _ := h.records("") // the start has logged a damaged record
	for _, s := range list {
		at, stored := h.recorded.Load(s.device())
		mayHaveMoved := stored && at.(time.Time).After(since)
		if (s.owner().Node == node || mayHaveMoved) && slices.ContainsFunc(subjects[s.Account], s.wants) {
			h.flights.report()
			return
		}
	}
}

// wants reports whether the peer has a subscription that overlaps subj.
func (s *savedInterest) wants(subj string) bool {
	return slices.ContainsFunc(s.Entries, func(in peerInterest) bool {
		return slices.ContainsFunc(in.Items, func(item broker.Interest) bool { return subject.Overlaps(item.Subject, subj) })
	})
}

// takeRecords handles a request of [Hub.share].
func (h *Hub) takeRecords(req *relayRequest) {
	if h.o.Meta == nil || h.o.Nodes == nil {
		return
	}
	if req.RecordsFor != "" {
		go h.shareOwn(req.RecordsFor, false)
	}
	h.recording.Lock()
	defer h.recording.Unlock()
	newer := slices.DeleteFunc(req.Records, func(s savedInterest) bool {
		if s.Edge == nil || s.Owner == nil {
			return true
		}
		old := h.recordOf(recordKey(s.device()))
		return old.Edge != nil && !s.Owner.beats(old.owner())
	})
	for _, s := range newer {
		h.watchClearings(&s)
		h.mu.Lock()
		a := h.absences[s.device()]
		h.mu.Unlock()
		if a != nil {
			h.follow(a, s)
		}
	}
	h.storeRecords(newer...)
}

// follow counts by a record if this node owns it, and otherwise ends the counting. It reports false if the edge
// is connected to this node, which then saves a new record.
func (h *Hub) follow(a *absence, s savedInterest) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.saved = ""
	if l := a.link; l != nil && l.isCurrent() {
		a.saveSoon(l)
		return false
	}
	a.yielded = !h.owns(&s)
	if a.yielded { // what the edge is still owed stays until it is fetched or expires
		s.Entries = nil
	}
	for i := range s.Entries {
		s.Entries[i].tally = &traffic.Tally{Parent: &h.total}
	}
	a.start(h.o.Broker.Account().Named(s.Account), s, nil)
	return true
}

// watchClearings runs on all nodes, because the edge may return to any of them.
func (h *Hub) watchClearings(s *savedInterest) {
	for _, subject := range s.Edge.Up {
		h.retained.Watch(h.o.Broker.Account().Named(s.Account), subject)
	}
}

// adoptAfter adopts the records of the nodes that are down after the delay.
func (h *Hub) adoptAfter(delay time.Duration) {
	if h.o.Meta == nil || h.o.Nodes == nil {
		return
	}
	for _, node := range h.o.Nodes.PeerNames() {
		if node < h.o.Nodes.Name() {
			delay += adoptStagger
		}
	}
	time.AfterFunc(delay, h.adopt)
}

func (h *Hub) adopt() {
	h.recording.Lock()
	defer h.recording.Unlock()
	up := h.o.Nodes.PeerNames()
	if h.stopped.Load() {
		return
	}
	list, _ := h.records("") // the start has logged a damaged record
	var adopted []savedInterest
	for _, s := range list {
		if s.isEmpty() || h.owns(&s) || slices.Contains(up, s.Owner.Node) {
			continue
		}
		s.Owner = &ownership{s.Owner.Saved, s.Owner.Adoptions + 1, h.o.Nodes.Name()}
		s.Edge.Since = cmp.Or(s.Edge.Since, time.Now().UTC())
		if h.follow(h.absenceOf(s.device()), s) {
			adopted = append(adopted, s)
		}
	}
	go h.share(adopted, false, up...)
	h.storeRecords(adopted...)
}
