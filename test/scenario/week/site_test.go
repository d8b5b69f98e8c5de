package week

import (
	"os"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/storetest"
	"petiole/test/scenario"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// node is a machine with a client.
type node struct {
	*scenario.Machine
	js jetstream.JetStream
}

func connect(s *scenario.Site, m *scenario.Machine) *node {
	s.T.Helper()
	js, err := jetstream.New(s.Connect(m))
	check(s.T, err)
	return &node{m, js}
}

// join links the edge to the hub, with one export.
func (n *node) join(t *testing.T, hub *scenario.Machine, x plan.Export) {
	t.Helper()
	token, err := hub.Invite(n.Name, registry.Rights{Exports: []plan.Export{x}})
	check(t, err)
	check(t, n.Join(token))
}

// disk returns the size of the log and the other files that hold data.
func (n *node) disk(t *testing.T) (size int64) {
	t.Helper()
	for _, name := range n.Disk.Files("") {
		info, err := n.Disk.Stat(name)
		check(t, err)
		size += info.Size()
	}
	return size
}
