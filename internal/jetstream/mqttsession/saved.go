package mqttsession

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/base/varint"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// The machine's keyed state. Names are hashed, because they may be longer than a key.
const (
	prefix        = "mqtt/"
	keyEpoch      = prefix + "epoch" // uvarint
	prefixFloor   = prefix + "f/"    // followed by the hash of a backlog's key; value: see Machine.appendBacklog
	prefixSession = prefix + "s/"    // followed by the hash of a client ID; value: see Session.appendTo
)

// sessionVersion is the first byte of a saved session.
const sessionVersion = 1

// Restore returns the machine that the store's last checkpoint holds. It reads all queued messages,
// because backlogs and references are not saved. It goes on without entries that it cannot decode,
// and returns them.
func Restore(env Env) (m *Machine, unreadable []storage.KV, err error) {
	m = &Machine{
		index: new(subject.Index[*backlog]),
		env:   env, sessions: map[string]*Session{}, byEpoch: map[uint64]*Session{}, backlogs: map[string]*backlog{},
		dirty: map[string]struct{}{}, dirtyFloors: map[string]struct{}{},
		maxTaken: maxInFlight - MaxPush, minEntries: minEntryBytes / entrySize,
	}
	m.refs, m.first = map[uint64]ref{}, env.Store.State().First
	saved := map[string]backlog{}
	err = env.Store.KVs(prefix, func(key string, value []byte) error {
		r := varint.NewReader(value)
		switch {
		case key == keyEpoch:
			m.epoch = max(m.epoch, r.Uint())
		case strings.HasPrefix(key, prefixFloor):
			saved[strings.Clone(key[len(prefixFloor):])] = readBacklog(&r)
		default:
			m.restoreSession(&r)
		}
		if r.Failed() {
			unreadable = append(unreadable, storage.KV{Key: strings.Clone(key), Value: slices.Clone(value)})
		}
		return nil
	})
	if err != nil {
		return nil, nil, fmt.Errorf("reading the MQTT sessions: %w", err)
	}
	for _, b := range m.backlogs {
		was := saved[hashOf(b.key)]
		b.floor, b.returned = was.floor, was.returned
	}
	if err := m.rebuild(); err != nil {
		return nil, nil, fmt.Errorf("reading the messages of the MQTT sessions: %w", err)
	}
	return m, unreadable, nil
}

// rebuild derives the backlogs and references from the sessions and the stored messages.
func (m *Machine) rebuild() error {
	from := map[*backlog]uint64{} // the lowest cursor of each unshared backlog
	carriers := map[uint64][]*backlog{}
	m.eachCursor(func(sub *subscription) {
		b := sub.backlog
		from[b] = min(max(sub.next, sub.carried.since), cmp.Or(from[b], math.MaxUint64))
		for _, seq := range sub.carriedSeqs() {
			carriers[seq] = append(carriers[seq], b)
		}
	})
	visit := func(msg storage.Message) bool {
		m.refs[msg.Seq] = ref{size: uint32(msg.Size())}
		if e, ok := ReadEnvelope(msg.Header); ok && e.Epoch == 0 {
			m.noteDeadline(&msg, &e)
			for _, b := range m.backlogsOf(msg.Subject, &e) {
				if msg.Seq >= max(b.floor, from[b]) {
					m.push(b, msg.Seq, e.QoS)
				}
			}
			for _, b := range carriers[msg.Seq] {
				if msg.Seq >= b.floor {
					m.push(b, msg.Seq, e.QoS)
				}
			}
		}
		return true
	}
	for next := m.first; m.env.Store.State().Msgs > 0; {
		err := m.env.Store.Range(next, visit)
		if seq, damaged := storage.Damaged(err); damaged && seq >= next { // the store reports the damage
			m.refs[seq], next = ref{}, seq+1
			continue
		}
		if err != nil {
			return err
		}
		break
	}
	m.eachCursor(func(sub *subscription) { *sub.backlog.cursors(sub.backlog.find(sub.next))++ })
	for _, s := range m.sessions {
		for _, f := range s.flights {
			if _, stored := m.refs[f.seq]; stored {
				m.retain(f.seq)
			}
		}
	}
	for _, b := range m.backlogs {
		b.returned = slices.DeleteFunc(b.returned, m.isGone)
		for _, o := range b.returned {
			m.retain(o.seq)
		}
	}
	for seq, r := range m.refs {
		if r.n == 0 {
			m.garbage = append(m.garbage, seq)
		}
	}
	return nil
}

func (m *Machine) eachCursor(fn func(*subscription)) {
	for _, s := range m.sessions {
		for _, sub := range s.subs {
			if sub.backlog != nil && sub.Group == "" {
				fn(sub)
			}
		}
	}
}

func (m *Machine) isGone(o offer) bool {
	_, stored := m.refs[o.seq]
	return !stored
}

// appendBacklog appends what the stored messages do not tell about a backlog: its floor, followed by
// its returned messages.
func (m *Machine) appendBacklog(dst []byte, b *backlog) []byte {
	returned := slices.DeleteFunc(slices.Clone(b.returned), m.isGone)
	dst = appendUints(dst, b.floor, uint64(len(returned)))
	for i := range returned {
		dst = returned[i].appendTo(dst)
	}
	return dst
}

func readBacklog(r *varint.Reader) backlog {
	b := backlog{floor: r.Uint()}
	for range r.Count(3) {
		b.returned = append(b.returned, readOffer(r))
	}
	if r.Failed() {
		b.returned = nil
	}
	return b
}

func (o *offer) appendTo(b []byte) []byte {
	return appendUints(appendUints(b, o.seq, uint64(o.qos), uint64(len(o.declined))), o.declined...)
}

func readOffer(r *varint.Reader) offer {
	o := offer{seq: r.Uint(), qos: byte(r.Uint())}
	for range r.Count(1) {
		o.declined = append(o.declined, r.Uint())
	}
	return o
}

func (s *Session) appendTo(b []byte) []byte {
	b = appendText(appendText(append(b, sessionVersion), s.ClientID), s.Owner)
	b = appendUints(b, s.Epoch, uint64(s.Expiry), uint64(s.window), s.last, bit(s.WillOnly), bit(s.Connected))
	b = command.AppendWill(binary.AppendVarint(b, s.ClosedAt), s.Will)
	b = appendUints(command.AppendInbound(b, s.open), uint64(len(s.flights)))
	for _, f := range s.flights {
		b = appendText(appendUints(b, s.last-f.number, f.seq, uint64(f.qos), bit(f.retained)), f.via)
		b = appendUints(b, bit(f.loan != nil))
		if f.loan != nil {
			b = appendText(f.loan.appendTo(b), f.loan.group)
		}
	}
	b = appendUints(b, uint64(len(s.subs)))
	filters, plain := slices.Sorted(maps.Keys(s.subs)), s.Grant == Grant{}
	for _, filter := range filters {
		sub := s.subs[filter]
		b = appendUints(sub.AppendTo(b), sub.next)
		plain = plain && len(sub.Access) == 0 && sub.carried.since == 0 && len(sub.former) == 0 && !sub.noEcho
	}
	for i := 0; i < len(filters) && !plain; i++ { // older versions wrote nothing here
		b = s.subs[filters[i]].appendAccess(b)
	}
	if s.Grant != (Grant{}) {
		b = s.Grant.AppendTo(b)
	}
	return b
}

func (sub *subscription) appendAccess(b []byte) []byte {
	seqs, last := sub.carriedSeqs(), uint64(0)
	b = appendUints(command.AppendAccess(b, sub.Access), sub.carried.since, uint64(len(seqs)))
	for _, seq := range seqs {
		b, last = appendUints(b, seq-last), seq
	}
	b = appendUints(b, bit(sub.noEcho)|uint64(sub.carried.qos)<<1, uint64(len(sub.former)))
	for _, f := range sub.former {
		b = command.AppendAccess(appendUints(b, f.before), f.access)
	}
	return b
}

func (sub *subscription) readAccess(r *varint.Reader) {
	sub.Access, sub.carried.since = command.ReadAccess(r), r.Uint()
	var seq uint64
	for range r.Count(1) {
		seq += r.Uint()
		sub.carried.seqs = append(sub.carried.seqs, seq)
	}
	flags := r.Uint()
	sub.noEcho, sub.carried.qos = flags&1 != 0, byte(flags>>1)
	for range r.Count(2) {
		sub.former = append(sub.former, formerAccess{r.Uint(), command.ReadAccess(r)})
	}
}

// restoreSession adds the session that r holds, unless reading it fails.
func (m *Machine) restoreSession(r *varint.Reader) {
	if r.Byte() != sessionVersion {
		r.Fail()
	}
	s := &Session{
		ClientID: r.Text(), Owner: r.Text(), Epoch: r.Uint(), Expiry: uint32(r.Uint()), window: int(r.Uint()), last: r.Uint(),
		WillOnly: r.Uint() != 0, Connected: r.Uint() != 0, ClosedAt: r.Int(), Will: command.ReadWill(r), open: command.ReadInbound(r),
	}
	for range r.Count(5) {
		f := flight{number: s.last - r.Uint(), seq: r.Uint(), qos: byte(r.Uint()), retained: r.Uint() != 0, via: r.Text()}
		if r.Uint() != 0 {
			f.loan = &loan{readOffer(r), r.Text()}
		}
		s.flights = append(s.flights, f)
	}
	subs := make([]*subscription, r.Count(8))
	for i := range subs {
		subs[i] = &subscription{Subscription: command.ReadSubscription(r), session: s, next: r.Uint()}
	}
	if r.Len() > 0 {
		for _, sub := range subs {
			sub.readAccess(r)
		}
		s.Grant = command.ReadGrant(r)
	}
	if r.Failed() {
		return
	}
	m.add(s)
	m.byEpoch[s.Epoch], m.epoch = s, max(m.epoch, s.Epoch)
	for _, sub := range subs {
		m.join(sub)
		s.insert(sub)
	}
}

// Changes appends the entries of the keyed state that have changed since [Machine.Saved].
func (m *Machine) Changes(kvs []storage.KV) []storage.KV {
	if m.dirtyEpoch {
		kvs = append(kvs, storage.KV{Key: keyEpoch, Value: appendUints(nil, m.epoch)})
	}
	for key := range m.dirtyFloors {
		kv := storage.KV{Key: prefixFloor + hashOf(key)}
		if b := m.backlogs[key]; b != nil && b.floor != 0 {
			kv.Value = m.appendBacklog(nil, b)
		}
		kvs = append(kvs, kv)
	}
	for id := range m.dirty {
		kv := storage.KV{Key: prefixSession + hashOf(id)}
		if s := m.sessions[id]; s != nil {
			kv.Value = s.appendTo(nil)
		}
		kvs = append(kvs, kv)
	}
	return kvs
}

// Saved reports that a checkpoint has taken the result of Changes.
func (m *Machine) Saved() {
	m.dirty, m.dirtyFloors, m.dirtyEpoch = map[string]struct{}{}, map[string]struct{}{}, false
}

// Touch makes the next Changes return the whole state.
func (m *Machine) Touch() {
	m.dirtyEpoch = true
	for _, s := range m.sessions {
		m.touch(s)
	}
	for key := range m.backlogs {
		m.dirtyFloors[key] = struct{}{}
	}
}

// Snapshot returns the saved state in a form that is the same on all replicas.
func (m *Machine) Snapshot() []byte {
	b := appendUints(nil, m.epoch)
	for _, id := range slices.Sorted(maps.Keys(m.sessions)) {
		b = m.sessions[id].appendTo(b)
	}
	for _, key := range slices.Sorted(maps.Keys(m.backlogs)) {
		b = m.appendBacklog(b, m.backlogs[key])
	}
	return b
}

func appendText(b []byte, s string) []byte { return append(appendUints(b, uint64(len(s))), s...) }

func appendUints(b []byte, values ...uint64) []byte {
	for _, v := range values {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

func bit(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}
