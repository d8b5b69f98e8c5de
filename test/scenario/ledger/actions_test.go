package ledger

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing/synctest"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/simdisk"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

// run holds the state of the simulation for one random seed.
type run struct {
	*shop
	rng   *rand.Rand
	model *model
	trace []string
	next  int // the next message's number

	removal fleet.Cause // the cause of loss to expect for messages that the current action removes

	hubBackup, edgeBackup simdisk.Image
	damagedInBackup       map[int]string // node.damaged of hubBackup
	deletions             int
	unconfirmed           bool // true if the hub may have stored messages that the edge still counts as waiting
	// restored is true once the edge has been restored from a backup, and replaced once it has been
	// replaced by new hardware. The hub then has messages that the model does not track, and must
	// keep them.
	restored, replaced bool
}

// action is one operation that the simulated operator may choose at random. Its function reports
// whether the operation was possible.
type action struct {
	name   string
	weight int
	do     func(*run) bool
	sudden bool // the edge may be killed right after this action, before it updates its ledger
}

var actions = []action{
	{"publish", 14, (*run).publish, true},
	{"publish a large message", 2, (*run).publishLarge, false},
	{"publish for a filtered mirror", 2, (*run).publishCopies, true},
	{"pause or resume the exports", 3, (*run).togglePause, false},
	{"stall the hub's disk and restart the edge", 2, (*run).stallHub, false},
	{"damage a message at the hub", 2, (*run).damageAtHub, false},
	{"purge while the edge's clock is wrong", 2, (*run).purgeInAnotherYear, false},
	{"cut or fix the network", 4, (*run).toggleNetwork, false},
	{"lose acknowledgements", 1, (*run).loseAcks, false},
	{"revoke or grant the hub's streams", 2, (*run).toggleRights, false},
	{"fill or empty the edge's disk", 1, (*run).toggleEdgeDisk, false},
	{"edit", 4, (*run).edit, true},
	{"reload", 1, func(r *run) bool { r.relink(); return true }, false},
	{"purge", 2, (*run).purge, true},
	{"delete a message", 1, (*run).deleteMessage, false},
	{"delete a stream", 2, (*run).deleteStream, true},
	{"delete a stream at the hub", 2, (*run).deleteAtHub, true},
	{"restart the edge", 1, func(r *run) bool { r.edge.Stop(); r.startEdge(); return true }, false},
	{"kill the edge", 1, func(r *run) bool { r.killEdge(); return true }, false},
	{"kill the hub", 1, func(r *run) bool { r.killHub(); return true }, false},
	{"back up or restore the hub", 4, (*run).restoreHub, false},
	{"back up or restore the edge", 2, (*run).restoreEdge, false},
	{"replace the edge", 1, (*run).replace, false},
}

func (r *run) note(format string, args ...any) {
	r.trace = append(r.trace, fmt.Sprintf(format, args...))
	fmt.Fprintln(r.T.Output(), "====", r.trace[len(r.trace)-1])
}

func pick[T any](r *run, list ...T) T { return list[r.rng.IntN(len(list))] }

// step performs one random action, and then checks the ledgers (message counts) of edge and hub.
func (r *run) step() {
	total := 0
	for _, a := range actions {
		total += a.weight
	}
	n := r.rng.IntN(total)
	a := actions[slices.IndexFunc(actions, func(a action) bool { n -= a.weight; return n < 0 })]
	r.note("%s", a.name)
	r.removal = fleet.Dropped
	refused := r.model.refused
	if !a.do(r) {
		r.note("  (not now)")
		return
	}
	if a.sudden && r.rng.IntN(6) == 0 && r.model.refused == refused { // do not kill the edge if it has just refused publishes, because a kill loses the count of the last second's refusals
		r.note("  and kill the edge")
		// If the store has a size limit, only the sum of the losses can be checked after the kill.
		// The next start deletes a former capture stream that limits have emptied, and the cause of
		// those losses with it.
		r.model.blurred = r.model.blurred || r.maxStore > 0
		r.killEdge()
	}
	r.verify()
}

// verify waits until edge and hub have nothing more to exchange, and compares the ledgers of both
// with the model.
func (r *run) verify() {
	status := r.settle()
	r.unconfirmed = r.unconfirmed && !r.flowing()
	r.model.follow(r.shop, status, r.removal)
	edge := r.atEdge()
	r.model.verify(&edge)
	if r.connected() {
		hub := r.atHub()
		for i := range hub.Exports {
			// The ledgers learn of a stream's deletion at the next offer. Until then its damage still counts.
			if _, exists := r.hub.stream(hub.Exports[i].To); !exists {
				hub.Exports[i].DischargeDamage()
			}
		}
		hub.Exports = slices.DeleteFunc(hub.Exports, func(x fleet.Export) bool { return r.checkFormer(&x, &edge) })
		agree(hub, &edge, r.restored, r.pause != notPaused, r.hub.damaged)
	}
	if r.flowing() && !r.replaced {
		got, want := sum(r.page().Exports), sum(r.atHub().Exports)
		if got.Lost[fleet.HubDamaged].Msgs != want.Lost[fleet.HubDamaged].Msgs {
			failf("the damage differs: the edge has %s, the hub %s", describe(&got), describe(&want))
		}
	}
	r.limitHubStreams()
}

// checkFormer reports whether only the hub lists x, because it lacks messages of that removed export. The
// count of the others must then be that of its stream.
func (r *run) checkFormer(x *fleet.Export, edge *fleet.Edge) bool {
	if !x.Retired || x.Missing == 0 || slices.ContainsFunc(edge.Exports, func(y fleet.Export) bool { return y.Key == x.Key }) {
		return false
	}
	if st, exists := r.hub.stream(x.To); exists && !r.replaced {
		_, has := st.Ingested(edge.ID)
		if l := x.Counts(); l.Stored > has || l.Stored+x.Missing <= has && len(r.hub.damaged) == 0 {
			failf("the hub's stream %s has %d messages, and its ledger %s", x.To, has, describe(&l))
		}
	}
	return true
}

// atEdge returns the edge as it reports itself. It counts the messages that the hub has lost to
// damage as stored, as the model does.
func (r *run) atEdge() fleet.Edge {
	e := r.page()
	e.Exports = slices.DeleteFunc(e.Exports, func(x fleet.Export) bool { // a restore of the hub has undone the only loss of this removed export
		return x.Retired && x.Waiting == 0 && x.Lost == 0 && x.Ledger.Refused.Msgs == 0
	})
	for i := range e.Exports {
		e.Exports[i].DischargeDamage()
	}
	return e
}

// atHub returns the edge as the hub reports it.
func (r *run) atHub() *fleet.Edge {
	list := must(r.hub.Edges()).Edges
	if len(list) != 1 {
		failf("the hub lists %d edges", len(list))
	}
	return &list[0]
}

// request sends a message, and returns the response of the edge's engine.
func (r *run) request(subject string, data []byte) (answer struct {
	Stream string
	Seq    uint64
	Error  *api.Error
},
) {
	m, err := r.edge.client().Request(subject, data, time.Minute)
	if err != nil {
		failf("%s: %w", subject, err)
	}
	check(json.Unmarshal(m.Data, &answer))
	return answer
}

// send publishes one message on subject, unless no export covers that subject.
func (r *run) send(subject string, large bool) {
	if _, exported := exportOf(r.exports, subject); !exported {
		return
	}
	r.next++
	if ack := r.request(subject, payload(r.next, large)); ack.Error != nil {
		r.model.refused++
	} else {
		r.model.messages[r.next] = &message{subject: subject, stream: ack.Stream, seq: ack.Seq, large: large}
	}
}

func (r *run) publish() bool {
	subjects, n := pick(r, []string{"a", "b"}, []string{"x", "y"}, []string{"r"}, []string{"k", "l"}, []string{"a", "b", "x", "y", "r", "k"}), 1+r.rng.IntN(14)
	r.note("  %d on %v", n, subjects)
	for range n {
		r.send(pick(r, subjects...), false)
	}
	return true
}

func (r *run) publishLarge() bool {
	r.send(pick(r, "a", "x", "r"), true)
	return true
}

func (r *run) toggleNetwork() bool {
	r.cut(r.connected())
	return true
}

// loseAcks makes the hub store messages while its acknowledgements are dropped.
func (r *run) loseAcks() bool {
	if !r.flowing() {
		return false
	}
	r.Net.Cut(r.hub.Name, r.edge.Name)
	r.publish()
	time.Sleep(time.Second)
	r.cut(true)
	r.unconfirmed = true
	return true
}

// toggleRights makes the hub refuse all exports, or accept them again.
func (r *run) toggleRights() bool {
	r.blocked = !r.blocked
	r.setRights()
	r.hub.Stop()
	r.hub.Start()
	return true
}

func (r *run) toggleEdgeDisk() bool {
	const few = 600 // bytes
	r.edge.Stop()
	r.maxStore = few - r.maxStore
	r.startEdge()
	return true
}

// configure returns the edge's exports: three fixed exports of whole streams, and one export by
// subject for each of the routes. For example, the route "ab>A" exports the subjects a and b to the
// hub's stream A.
func (r *run) configure(routes ...string) []transfer.Export {
	exports := []transfer.Export{{Stream: "RING", To: "R", OnFull: pick(r, plan.Reject, plan.DropOldest)}, {Stream: "VALUES", To: "V"}, {Stream: "COPY", To: "M"}}
	for _, route := range routes {
		x := transfer.Export{To: route[len(route)-1:], Keep: plan.DurationOf(pick(r, 0, 0, time.Hour)), OnFull: pick(r, "", plan.DropOldest)}
		for _, subject := range route[:len(route)-2] {
			x.Subjects = append(x.Subjects, string(subject))
		}
		exports = append(exports, x)
	}
	return exports
}

// edit changes the edge's exports at random: it may split, merge, rename, narrow, widen, remove or
// add them.
func (r *run) edit() bool {
	if r.restored || r.unconfirmed { // changing the exports now could make the hub store one message in two of its streams
		return false
	}
	routes := slices.Concat(
		pick(r, []string{"a>A", "b>B"}, []string{"ab>A"}, []string{"a>A"}, []string{"a>C", "b>B"}),
		pick(r, []string{"xy>X"}, []string{"xy>X"}, []string{"x>X"}, nil),
	)
	r.exports = r.configure(routes...)
	r.note("  %+v", r.exports)
	r.reload()
	return true
}

// anyStream returns one of the edge's streams.
func (r *run) anyStream() string {
	name := pick(r, slices.DeleteFunc(r.edge.streams(), func(st *jetstream.Stream) bool { return st.Name() == "ORIGIN" })...).Name()
	r.note("  %s", name)
	r.removal = fleet.Deleted
	return name
}

func (r *run) purge() bool {
	return r.request("$JS.API.STREAM.PURGE."+r.anyStream(), nil).Error == nil
}

func (r *run) deleteMessage() bool {
	st, _ := r.edge.stream(r.anyStream())
	if have := st.State(); have.Msgs > 0 {
		return r.request("$JS.API.STREAM.MSG.DELETE."+st.Name(), fmt.Appendf(nil, `{"seq":%d,"no_erase":true}`, have.Last)).Error == nil
	}
	return false
}

func (r *run) deleteStream() bool {
	if r.deletions++; r.deletions > 3 { // limit how often streams are deleted, because a ledger keeps separate counts only for its latest streams
		return false
	}
	r.request("$JS.API.STREAM.DELETE."+r.anyStream(), nil)
	synctest.Wait()
	r.createStreams()
	synctest.Wait()
	return true
}

func (r *run) deleteAtHub() bool {
	streams := r.hub.streams()
	if r.restored || r.replaced || len(streams) == 0 {
		return false
	}
	st := pick(r, streams...)
	if st.SharedConfig().IsFleetBucket() {
		return false
	}
	r.note("  %s", st.Name())
	r.model.hubGoesBack()
	r.hub.ask("$JS.API.STREAM.DELETE."+st.Name(), nil)
	maps.DeleteFunc(r.hub.damaged, func(_ int, stream string) bool { return stream == st.Name() })
	return true
}

func (r *run) restoreHub() bool {
	r.hub.Stop()
	if r.hubBackup == nil {
		r.note("  back up")
		r.hubBackup, r.damagedInBackup = r.hub.Snapshot(), maps.Clone(r.hub.damaged)
		r.hub.Start()
		return true
	}
	r.model.hubGoesBack()
	r.hub.ReplaceDisk(r.hubBackup)
	r.hub.damaged, r.hubBackup = r.damagedInBackup, nil
	defer r.cut(r.isCut)
	r.cut(true) // until the operator has corrected the backup's rights
	r.hub.Start()
	r.setRights()
	return true
}

// restoreEdge restores the edge from its backup, which loses the messages accepted since the
// backup. It checks that the hub still reports all earlier losses, and reports the new loss with an
// unknown size. Then it starts a new model.
func (r *run) restoreEdge() bool {
	if r.edgeBackup == nil {
		r.note("  back up")
		r.edgeBackup = r.edge.Snapshot()
		return true
	}
	if !r.flowing() {
		return false
	}
	before := r.atHub().Exports
	r.edge.Stop()
	r.edge.ReplaceDisk(r.edgeBackup)
	r.edgeBackup, r.hubBackup, r.restored = nil, nil, true
	r.exports = r.configure("a>A", "b>B", "xy>X")
	r.startEdge()
	r.settle()
	edge := r.atEdge()
	for _, x := range r.atHub().Exports {
		i := slices.IndexFunc(before, func(was fleet.Export) bool { return was.Key == x.Key && !was.Provisional })
		if i < 0 {
			continue
		}
		was, is := before[i].Counts(), x.Counts()
		if is.Refused.Msgs < was.Refused.Msgs || slices.ContainsFunc([]fleet.Cause{fleet.Dropped, fleet.Deleted, fleet.Rejected}, func(c fleet.Cause) bool {
			return is.Lost[c].Msgs < was.Lost[c].Msgs
		}) {
			failf("the hub had %s before the restore, and has %s", describe(&was), describe(&is))
		}
	}
	for i, x := range r.status().Exports {
		if x.Regressions > 0 && !edge.Exports[i].Counts().Lost[fleet.EdgeRestored].Unknown {
			failf("the history of %s was cut, and nothing is unknown", x.To)
		}
	}
	r.beginModel(&edge)
	return true
}

// replace simulates replacing the edge with new hardware. The messages that the hub knew to be
// waiting at the old edge are lost. So are the messages that the hub had stored in a stream that
// was deleted without the edge's knowledge.
func (r *run) replace() bool {
	known := slices.Clone(r.atHub().Exports)
	before := sum(known)
	orphaned := slices.DeleteFunc(known, func(x fleet.Export) bool { _, exists := r.hub.stream(x.To); return exists })
	r.edge.Stop()
	time.Sleep(time.Millisecond) // a stop before the invitation is no final report
	r.cut(false)
	r.edge.ReplaceDisk(nil)
	r.edgeBackup, r.hubBackup = nil, nil
	r.restored, r.replaced, r.unconfirmed, r.deletions = false, true, false, 0
	r.startEdge()
	r.Net.SetDelay(time.Millisecond) // the hub orders the old edge's last contact and a new stream by their times
	check(r.edge.Join(must(r.hub.Replace(r.edge.Name))))
	r.Net.SetDelay(0)
	if r.pause == byBudget {
		r.useUpBudget()
	}
	r.settle()
	time.Sleep(2 * link.DefaultIdle) // wait until the hub has closed the old edge's connection
	after, want := sum(r.atHub().Exports), before.Lost.Total().Msgs+before.Waiting
	for _, x := range orphaned {
		if _, recreated := r.hub.stream(x.To); recreated {
			want += x.Counts().Stored
		}
	}
	if gone := after.Lost[fleet.EdgeReplaced]; !gone.Unknown || after.Lost.Total().Msgs != want {
		failf("the hub had %s before the replacement, and has %s", describe(&before), describe(&after))
	}
	edge := r.atEdge()
	r.beginModel(&edge)
	return true
}

// beginModel starts a new model, whose initial state is what the edge and the hub have now.
func (r *run) beginModel(edge *fleet.Edge) {
	r.model = newModel()
	all := sum(edge.Exports)
	r.model.base = fleet.Ledger{Lost: all.Lost, Refused: all.Refused}
	r.hub.messages(func(stream string, _ int) { r.model.uncounted[stream]++ })
	for _, x := range edge.Exports {
		r.model.stored[x.To] = x.Counts().Stored
		r.model.uncounted[x.To] -= x.Counts().Stored
	}
}
