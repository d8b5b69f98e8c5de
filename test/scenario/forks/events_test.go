package forks

import (
	"errors"
	"time"

	"petiole/hub/nodes"
	"petiole/internal/testkit/transfertest"
)

// event is a row of the table.
type event struct {
	name  string
	nodes int // of the hub
	play  func(*world, saver)
	save  saver
}

var events = []event{
	{"plain-backup", 1, plain, backup},
	{"plain-image", 1, plain, image},
	{"plain-snapshot", 1, plain, snapshot},
	{"backlog-backup", 1, backlog, backup},
	{"backlog-image", 1, backlog, image},
	{"before-reader-image", 1, beforeReader, image},
	{"wrong-first-backup", 1, wrongFirst, backup},
	{"wrong-first-snapshot", 1, wrongFirst, snapshot},
	{"recreated-snapshot", 1, recreated, snapshot},
	{"rescue-backup", 1, rescue, backup},
	{"rescue-image", 1, rescue, image},
	{"then-snapshot-image", 1, thenSnapshot, image},
	{"later-snapshot-backup", 1, laterSnapshot, backup},
	{"newer-snapshot-backup", 1, newerSnapshot, backup},
	{"clock-behind-backup", 1, plain, clockBehind(backup)},
	{"clock-behind-image", 1, plain, clockBehind(image)},
	{"clock-behind-before-reader", 1, beforeReader, clockBehind(image)},
	{"recovery", 3, recovery, laggingNode},
}

// saver keeps the present state, and returns the function that brings it back.
type saver func(*world) (putBack func())

// backup uses `storage backup` and `storage restore`.
func backup(w *world) func() {
	m := w.origin()
	b, err := m.Backup()
	w.Must("back up", err)
	return func() {
		w.stop(m)
		m.Restore(b)
		m.Start()
	}
}

// image copies the disk of the stopped program. Nothing tells the program when that copy returns.
func image(w *world) func() {
	m := w.origin()
	w.stop(m)
	disk := m.Snapshot()
	m.Start()
	return func() {
		w.stop(m)
		m.ReplaceDisk(disk)
		m.Start()
	}
}

// snapshot saves only the origins, as `nats backup` does.
func snapshot(w *world) func() {
	var saved []*transfertest.Backup
	for _, c := range w.cells {
		b, err := transfertest.Take(w.client(w.origin()), c.from, nil)
		w.Must("take a snapshot", err)
		saved = append(saved, b)
	}
	return func() {
		w.deleteOrigins()
		for _, b := range saved {
			_, err := b.Restore(w.client(w.origin()))
			w.Must("restore a snapshot", err)
		}
	}
}

// clockBehind restores onto a machine whose clock is before all messages.
func clockBehind(save saver) saver {
	return func(w *world) func() {
		putBack := save(w)
		return func() {
			w.origin().Clock -= 2 * time.Hour
			putBack()
		}
	}
}

// laggingNode stops one node. The others are lost later, and `hub recover` continues from that node.
func laggingNode(w *world) func() {
	survivor := w.nodes[2]
	w.stop(survivor)
	w.Await("the elections", w.hubServes)
	return func() {
		w.stop(w.nodes[0])
		w.stop(w.nodes[1])
		w.hub, w.nodes = survivor, w.nodes[2:]
		survivor.Start()
		w.Await("the recovery", func() error {
			return errors.Join(survivor.Do(nodes.RecoverCommand, nodes.RecoverRequest{Force: true}, &[]nodes.Recovery{}), w.hubServes())
		})
	}
}

// hubServes returns an error unless each cell's stream at the hub has a leader.
func (w *world) hubServes() error {
	for _, c := range w.cells {
		stream := map[domain]string{atHub: c.from, atEdge: c.to}[w.originAt]
		if info, err := w.js(w.hub).StreamInfo(stream); err != nil || info.Cluster.Leader == "" {
			return errors.Join(errors.New(stream+" has no leader"), err)
		}
	}
	return nil
}

// overtake takes the origin back, and lets it pass the reader's position while the peer is away.
func (w *world) overtake(putBack func()) {
	w.stop(w.peer())
	putBack()
	w.publish(15)
	w.peer().Start()
}

// plain saves the origin when the reader has all its messages.
func plain(w *world, save saver) {
	w.attach()
	w.deliver(10)
	putBack := save(w)
	w.deliver(10)
	w.overtake(putBack)
}

// backlog saves the origin during an outage. The backlog and many more batches are delivered before
// the origin goes back.
func backlog(w *world, save saver) {
	w.attach()
	w.deliver(10)
	w.stop(w.peer())
	w.publish(20)
	putBack := save(w)
	w.peer().Start()
	w.deliver(1)
	for range 40 {
		w.publish(1)
		time.Sleep(time.Second)
	}
	w.deliver(1)
	putBack()
}

// beforeReader saves the origin before it has a reader.
func beforeReader(w *world, save saver) {
	w.publish(10)
	putBack := save(w)
	w.attach()
	w.deliver(10)
	w.overtake(putBack)
}

// wrongFirst puts an old copy back by mistake, and then the newest.
func wrongFirst(w *world, save saver) {
	w.attach()
	w.deliver(10)
	putBackOld := save(w)
	w.deliver(20)
	putBackNew := save(w)
	putBackOld()
	w.deliver(3)
	putBackNew()
}

// recreated replaces the origin with an empty stream. The peer restarts before the origin is restored.
func recreated(w *world, save saver) {
	w.attach()
	w.deliver(20)
	putBack := save(w)
	w.deleteOrigins()
	w.createOrigins()
	w.deliver(3)
	w.stop(w.peer())
	w.peer().Start()
	w.deliver(1)
	putBack()
}

// rescue takes the store back, and uses it. A newer snapshot then brings the messages that never left.
func rescue(w *world, save saver) {
	w.attach()
	w.deliver(10)
	putBack := save(w)
	w.stop(w.peer())
	w.publish(10)
	putBackNewer := snapshot(w)
	w.overtake(putBack)
	w.deliver(1)
	putBackNewer()
}

// thenSnapshot is like rescue, but the history forks before it has a reader.
func thenSnapshot(w *world, save saver) {
	w.publish(10)
	putBack := save(w)
	w.publish(10)
	putBackNewer := snapshot(w)
	putBack()
	w.publish(15)
	w.attach()
	w.deliver(1)
	putBackNewer()
}

// laterSnapshot takes the store back. A snapshot is made and restored long after that.
func laterSnapshot(w *world, save saver) {
	plain(w, save)
	w.deliver(1)
	putBack := snapshot(w)
	w.deliver(3)
	putBack()
}

// newerSnapshot is like rescue, but the reader has had the snapshot's messages.
func newerSnapshot(w *world, save saver) {
	w.attach()
	w.deliver(10)
	putBack := save(w)
	w.deliver(10)
	putBackNewer := snapshot(w)
	w.overtake(putBack)
	w.deliver(1)
	putBackNewer()
}

// recovery takes the hub back while the edge is cut off. The hub has either the origin or the copy.
func recovery(w *world, save saver) {
	w.attach()
	w.deliver(10)
	putBack := save(w)
	w.deliver(10)
	w.Cut(w.edge, w.nodes...)
	putBack()
	if w.originAt == atEdge {
		for _, c := range w.cells {
			c.got = nil // the copy has gone back
		}
	}
	w.publish(15)
	w.Net.Heal()
}
