package multiraft

import (
	"errors"
	"testing"
	"time"

	"petiole/storage/replication"
)

func TestHungMachinesLeaveWorkersToOthers(t *testing.T) {
	simulate(t, 1, 1, func(t *testing.T, c *cluster) {
		const hung = 2*maxWorkers + 1
		free := make(chan struct{})
		defer close(free)
		for i := range ID(hung + 1) {
			c.create(stream+i, c.nodes...)
			c.leader(stream + i)
		}
		for i := range ID(hung) {
			r := c.leader(stream + 1 + i)
			r.on(func(string) { <-free })
			r.propose(replication.Normal, 5, 8)
		}
		time.Sleep(time.Second)
		tag, err := c.leader(stream).propose(replication.Normal, 5, 8)
		c.must(err)
		select {
		case <-tag:
		case <-time.After(tickInterval / 2): // allow half a tick, because the log may begin a new segment, which takes several syncs
			t.Error("a sound group waits for the hung ones")
		}
	})
}

func TestHungFormerLeaderRefusesReadsInOrder(t *testing.T) {
	trio(t, func(t *testing.T, c *cluster, a, _, _ *node) {
		r, free, answers := a.machine(stream), make(chan struct{}), make(chan int, 4)
		defer close(free)
		r.on(func(string) { <-free })
		r.propose(replication.Normal, 5, 8)
		time.Sleep(time.Second)
		for i := range cap(answers) {
			if i == 2 {
				c.awaitOtherLeader(a)
			}
			r.g.Read(func(err error) {
				if !errors.Is(err, replication.ErrNotLeader) {
					t.Errorf("read %d got %v", i, err)
				}
				answers <- i
			})
		}
		for want := range cap(answers) {
			select {
			case got := <-answers:
				if got != want {
					t.Errorf("read %d was answered in place %d", got, want)
				}
			case <-time.After(time.Second):
				t.Fatalf("read %d waits for the hung machine", want)
			}
		}
	})
}
