package export

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
)

// A copy of a shop's store may become another shop. The hub has no position for the new key, and the new
// name hides repeats from a sink. So the copy must leave out what the original has delivered. So must an edge that
// moves to another hub, because both hubs may fill the same table.

// Keys in the StateStore.
const (
	ownerKey   = "/owner"
	foreignKey = "/foreign"
)

// ErrNewOwner says that a store could not record which messages are its former owner's. It must not export.
var ErrNewOwner = errors.New("this store cannot record which messages another edge or hub has: free disk space, and restart the edge")

// Owner is the edge as which a store delivers its messages.
type Owner struct {
	Hub  []string `json:"hub"` // the fingerprints of its certificates, or else its URLs
	Key  string   `json:"key"`
	Name string   `json:"name"`
	Join string   `json:"join,omitempty"` // differs for each invitation that the edge uses
	// NoResend says that this join leaves out what another hub has acknowledged.
	NoResend bool `json:"-"`
}

// loadOwner returns the zero value if the record is missing or damaged. Exports then send all that they have.
func loadOwner(states StateStore) (o Owner) {
	if b, err := states.Get(ownerKey); err != nil || json.Unmarshal(b, &o) != nil {
		return Owner{}
	}
	return o
}

// Save records the owner. Call it when the hub has admitted the edge.
func (o Owner) Save(states StateStore) error {
	o.NoResend = false
	if reflect.DeepEqual(o, loadOwner(states)) {
		return nil
	}
	b, _ := json.Marshal(o) // strings always encode
	return states.Put(ownerKey, b)
}

// succeeds reports whether o is another edge of the same hub. A new name alone is a rename, and a new key
// alone is new hardware.
func (o Owner) succeeds(former Owner) bool {
	return o.sharesHub(former) && o.Key != former.Key && o.Name != former.Name
}

// leaves reports whether o has just joined another hub, without a resend. The same hub may have been restored,
// and gets what it lacks.
func (o Owner) leaves(former Owner) bool {
	return o.NoResend && o.Join != former.Join && !o.sharesHub(former)
}

func (o Owner) sharesHub(former Owner) bool {
	return slices.ContainsFunc(o.Hub, func(id string) bool { return slices.Contains(former.Hub, id) })
}

// Foreign says which of a stream's messages come from the store's former owner.
type Foreign struct {
	Delivered uint64 `json:"delivered"` // the hub has acknowledged this sequence; nothing up to it is sent
	Last      uint64 `json:"last"`      // the end of the backlog, which the former owner may deliver too
}

// foreignStreams is indexed by a stream's UID, and then by the export's target.
type foreignStreams map[string]map[string]Foreign

// loadForeign takes a damaged record for none, because a duplicate is better than a loss.
func loadForeign(states StateStore) (foreignStreams, error) {
	b, err := states.Get(foreignKey)
	if err != nil && !errors.Is(err, storage.ErrCorrupt) {
		return nil, err
	}
	var all foreignStreams
	if json.Unmarshal(b, &all) != nil || all == nil {
		return foreignStreams{}, nil
	}
	return all, nil
}

// of returns the former owner's part for an export. The new shop may have a target of its own, which then
// leaves out what all former exports of the stream have delivered.
func (all foreignStreams) of(uid exportdata.UID, to string) Foreign {
	least, found := all[uid.String()][to]
	if found {
		return least
	}
	for _, f := range all[uid.String()] {
		if !found || f.Delivered < least.Delivered {
			least, found = f, true
		}
	}
	return least
}

// add notes how far the export of r has delivered a stream. copied says that the former owner may still run.
func (all foreignStreams) add(r *record, l *streamLedger, copied bool, sources Sources, states StateStore) {
	st, _ := formerState(states, parseUID(l.UID), r.To)
	f := Foreign{Delivered: max(l.Through, st.Acknowledged(), all[l.UID][r.To].Delivered)}
	if src, ok := sources.Stream(r.Account, l.Stream); ok && uidOf(src) == l.UID {
		if copied {
			f.Last = src.Opened()
		}
		f.Delivered = min(f.Delivered, src.DurableState().Last) // a running store is not copied at one instant
	}
	if all[l.UID] == nil {
		all[l.UID] = map[string]Foreign{}
	}
	all[l.UID][r.To] = f
}

// LoadForeign sets s.Foreign for the export to that stream of the hub.
func (s *State) LoadForeign(states StateStore, to string) error {
	if plan.IsRawRow(to) { // a rule continues with its open windows
		return nil
	}
	all, err := loadForeign(states)
	s.Foreign = all.of(s.UID, to)
	s.Origin = max(s.Origin, s.Foreign.Delivered+1)
	return err
}

// TakeOver prepares the store for a link as o. If that is another edge of the same hub, or leaves its hub with
// NoResend, the exports start after the former owner's messages, with new ledgers. Call it before [OpenLedgers].
func (o Owner) TakeOver(sources Sources, states StateStore, log *slog.Logger) error {
	former, store := loadOwner(states), &ledgerStore{states: states, log: log}
	if o.Join != former.Join {
		endRuns(sources, store)
	}
	copied := o.succeeds(former)
	if !copied && !o.leaves(former) {
		return nil
	}
	err := disown(sources, store, copied)
	if err == nil {
		err = o.Save(states) // last, so that the next start repeats an unfinished change
	}
	if err != nil {
		return fmt.Errorf("%w (%w)", ErrNewOwner, err)
	}
	if copied {
		log.Warn("this store comes from another edge, so exports leave out what that has delivered", "former", former.Name)
	} else {
		log.Info("the edge has joined another hub without a resend, so exports leave out what the former hub has")
	}
	return nil
}

// endRuns ends the incarnations of this process, as a restart would. A copy may have used the key before
// this edge joined again, and must not count as one that still runs.
func endRuns(sources Sources, store *ledgerStore) {
	for _, spec := range store.index() {
		for _, l := range store.read(&spec).Streams {
			src, ok := sources.Stream(spec.Account, l.Stream)
			if !ok {
				continue
			}
			for _, r := range src.Runs() {
				if r.Sent != nil && r.Last == Running {
					r = Run{Incarnation: r.Incarnation, Acked: r.Sent.Acknowledge(r.Acked), Last: src.DurableState().Last}
					_ = src.NoteRuns(r) // after an error, an export that meets a copy asks for a restart
				}
			}
		}
	}
}

// disown records what the exports have delivered, and then empties their ledgers. Buckets are sent whole.
func disown(sources Sources, store *ledgerStore, copied bool) error {
	all, err := loadForeign(store.states)
	if err != nil {
		return err
	}
	var fresh []*record
	for _, spec := range store.index() {
		if plan.IsRawRow(spec.To) {
			continue
		}
		r := store.read(&spec)
		for _, l := range r.Streams {
			if !plan.HasKeys(l.Stream) {
				all.add(r, l, copied, sources, store.states)
			}
		}
		restore := fleet.Restore{ID: r.Restore.ID}
		next := &record{Spec: r.Spec, Epoch: newEpoch(), Restore: restore, Puts: r.Puts, Closed: true}
		if !copied {
			next.keepUnreported(r)
		}
		fresh = append(fresh, next)
	}
	b, _ := json.Marshal(all) // strings and numbers always encode
	if err := store.states.Put(foreignKey, b); err != nil {
		return err
	}
	for _, r := range fresh {
		if err := store.put(r); err != nil {
			return err
		}
	}
	return nil
}

// keepUnreported takes over the losses of which the former hub has not heard.
func (r *record) keepUnreported(former *record) {
	r.Unreported = former.Unreported
	for cause, n := range former.sum().Lost {
		if former.Unreported&(1<<cause) != 0 {
			r.Rest.Lost[cause] = n
		}
	}
}

// foreignBacklog counts the messages with which an export starts, and that the former owner may deliver too.
func foreignBacklog(l *streamLedger, d *Decision) uint64 {
	if d.Action != Start {
		return 0
	}
	return heldBetween(l.src, l.Only, d.Next-1, d.State.Foreign.Last)
}
