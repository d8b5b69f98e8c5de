package cluster

import (
	"slices"
	"time"

	"petiole/internal/jetstream/api"
)

// faults lists the faults by name. Each may begin on a healthy or a faulty cluster, and lasts until
// [world.heal].
var faults = map[string]func(*world){
	"powercut":  func(w *world) { w.cutWhileWriting(w.victim()) },
	"blackout":  func(w *world) { w.cutWhileWriting(w.shuffled()...) },
	"ambush":    (*world).ambush,
	"kill":      func(w *world) { w.victim().kill() },
	"restart":   func(w *world) { w.victim().stop() },
	"partition": (*world).partition,
	"pause":     func(w *world) { w.victim().pause() },
	"slow":      func(w *world) { w.victim().slowDown(w.upTo(3 * time.Second)) },
	"full":      func(w *world) { w.victim().fill() },
	"ioerror":   func(w *world) { w.victim().fail() },
	"operator":  func(w *world) { w.victim().operate() },
	"clock":     func(w *world) { w.victim().setClock(time.Duration(w.IntN(3)-1) * time.Second << w.IntN(26)) },
	"flip":      func(w *world) { w.damageSome(w.flip) },
	"truncate":  func(w *world) { w.damageSome(w.truncate) },
	"lose":      func(w *world) { w.damageSome(w.lose) },
	"rollback":  (*world).rollback,
}

var damageFaults = []string{"flip", "truncate", "lose", "rollback"}

// trouble applies a few faults of the given kinds. Some overlap, and some strike while the cluster
// recovers from an earlier one.
func (w *world) trouble(kinds []string) {
	for range 2 + w.IntN(6) {
		faults[kinds[w.IntN(len(kinds))]](w)
		w.faults++
		time.Sleep(w.upTo(8 * time.Second))
		if w.IntN(2) == 0 {
			w.heal()
			time.Sleep(w.upTo(3 * time.Second))
		}
	}
}

// disturbFounding may cut the power of some machines during their first writes.
func (w *world) disturbFounding() {
	for w.IntN(3) == 0 {
		w.cutWhileWriting(w.shuffled()[w.IntN(len(w.machines)):]...)
		w.heal()
	}
}

// heal ends all faults, except that wrong clocks stay wrong.
func (w *world) heal() {
	w.logf("FAULTS END")
	w.net.Heal()
	for _, m := range w.shuffled() {
		m.heal()
	}
}

// upTo returns a random duration of at most d. Short durations are more likely.
func (w *world) upTo(d time.Duration) time.Duration {
	return time.Duration(w.Int64N(int64(d))) >> []int{0, 0, 2, 5}[w.IntN(4)]
}

func (w *world) shuffled() []*machine {
	all := slices.Clone(w.machines)
	w.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// victim picks a machine for a fault, preferably a leader.
func (w *world) victim() *machine {
	return w.byRole([]string{"LOG", bucket, "SCALED", "none"}[w.IntN(4)])[0]
}

// byRole returns the machines, with the stream's leader first if one is known.
func (w *world) byRole(stream string) []*machine {
	if w.mqtt && (stream == bucket || stream == "SCALED") {
		stream = api.MQTTQueue
	}
	all := w.shuffled()
	for i, m := range all {
		if m.leads(stream) {
			all[0], all[i] = m, all[0]
			break
		}
	}
	return all
}

// cutWhileWriting cuts the power of all the given machines at once. If the first machine writes to
// its disk soon, the power fails in the middle of that write.
func (w *world) cutWhileWriting(machines ...*machine) {
	var running []*process
	for _, m := range machines {
		if m.proc != nil {
			running = append(running, m.proc)
		}
	}
	if len(running) == 0 {
		return
	}
	running[0].interrupt(w.IntN(3) == 0, 1+w.IntN(1<<w.IntN(6)), func() {
		for _, p := range running {
			p.host.PowerOff()
		}
		for _, p := range running {
			p.end(true)
		}
	})
	for _, m := range machines {
		m.powerCut()
	}
}

// ambush cuts the power a few times in the middle of a repair, a move of a replica or a change of a
// Raft group's members.
func (w *world) ambush() {
	for range 1 + w.IntN(3) {
		w.heal()
		all, name := w.shuffled(), w.awaitSteps(1+w.IntN(8))
		i := max(0, slices.Index(names(all), name))
		all[0], all[i] = all[i], all[0]
		w.cutWhileWriting(all[:1+w.IntN(len(all))]...)
	}
}

// awaitSteps waits briefly until nodes have made n changes to their replicas or Raft group members,
// and returns the node that made the last one.
func (w *world) awaitSteps(n int) (node string) {
	for timeout := time.After(3 * time.Second); n > 0; n-- {
		select {
		case node = <-w.steps:
		case <-timeout:
			return node
		}
	}
	return node
}

func names(machines []*machine) (names []string) {
	for _, m := range machines {
		names = append(names, m.name)
	}
	return names
}

// partition disrupts connections between nodes. Clients still reach all nodes.
func (w *world) partition() {
	all := names(w.byRole([]string{"LOG", bucket, "none"}[w.IntN(3)]))
	n := 1 + w.IntN(len(all)/2)
	few, rest := all[:n], all[n:]
	if w.IntN(3) == 0 {
		rest = rest[1:] // leave one node out of the partition, so that it reaches both sides
	}
	how := []string{"cut", "cut", "mute", "deaf", "slow", "reset"}[w.IntN(6)]
	w.logf("FAULT %v to %v: %s", few, rest, how)
	for _, a := range few {
		for _, b := range rest {
			if how == "cut" || how == "mute" {
				w.net.Cut(a, b)
			}
			switch how {
			case "cut", "deaf":
				w.net.Cut(b, a)
			case "slow":
				w.net.Slow(a, b, w.upTo(2*time.Second))
			case "reset":
				w.net.Reset(a, b)
			}
		}
	}
}

// unlucky returns the node whose disk gets damaged. Within one round of faults that is always the
// same node, so the damage hits only a minority of every group.
func (w *world) unlucky() *machine {
	if w.damaged == nil {
		w.damaged = w.victim()
	}
	return w.damaged
}

// rollback replaces a node's disk with an older copy of it. The node may have been part of a
// majority since the copy was made, and the other nodes may be down when it returns.
func (w *world) rollback() {
	m := w.unlucky()
	rollBack := m.takeImage()
	others := slices.DeleteFunc(w.shuffled(), func(o *machine) bool { return o == m })
	for _, o := range others[:w.IntN(1+len(others)/2)] {
		o.kill()
	}
	time.Sleep(w.upTo(5 * time.Second))
	w.cutWhileWriting(append([]*machine{m}, others[len(others)-w.IntN(1+len(others)):]...)...)
	rollBack()
	m.heal()
	others[0].heal()
}

// damageSome damages files of one node.
func (w *world) damageSome(harm func([]byte, int) []byte) {
	m := w.unlucky()
	m.cutWhenIdle()
	files := m.disk.Files([]string{"", "", "cluster/", "cluster/log/", "streams/", "meta.db"}[w.IntN(6)])
	w.Shuffle(len(files), func(i, j int) { files[i], files[j] = files[j], files[i] })
	m.damage(files[:min(len(files), []int{1, 1, 2, 4, len(files)}[w.IntN(5)])], harm)
}

func (w *world) flip(b []byte, used int) []byte {
	for range min(used, 1<<w.IntN(5)) {
		at := w.IntN(used)
		for b[at] == 0 && w.IntN(2000) > 0 { // prefer to flip a byte that is not zero, because most zeros are only padding
			at++
		}
		b[at] ^= 1 << w.IntN(8)
		w.logf("  a bit of byte %d of %d flips", at, used)
	}
	return b
}

func (w *world) truncate(b []byte, used int) []byte {
	length := w.IntN(used+1) &^ []int{0, 0, 4095, -1}[w.IntN(4)]
	w.logf("  %d of %d bytes are left", length, used)
	return b[:length]
}

func (w *world) lose([]byte, int) []byte {
	w.logf("  it is lost")
	return nil
}
