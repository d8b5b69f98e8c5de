package node

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"testing"

	"petiole/internal/config"
	"petiole/internal/nats/broker"
)

// recordedCluster records the calls that a node makes.
type recordedCluster struct {
	Cluster
	node  *Node
	mu    sync.Mutex
	calls []string
}

func (c *recordedCluster) note(call string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls = append(c.calls, call)
	return nil
}

func (c *recordedCluster) Open(n *Node) error {
	c.node = n
	return c.note(fmt.Sprint("open, listening ", n.Broker.Addr() != nil))
}

func (c *recordedCluster) Start() error {
	return c.note(fmt.Sprint("start, listening ", c.node.Broker.Addr() != nil))
}

func (c *recordedCluster) Prepare(*broker.Options)     {}
func (c *recordedCluster) Leave(context.Context) error { return c.note("leave") }
func (c *recordedCluster) Close() error                { return c.note("close") }

// At startup the node calls Cluster.Open before the broker listens. At shutdown it calls
// Cluster.Leave, which hands over its leaderships, before Cluster.Close.
func TestClusterLifeCycle(t *testing.T) {
	for _, sig := range append([]os.Signal{os.Interrupt}, lameDuckSignals...) {
		c, cfg := &recordedCluster{}, config.Default()
		cfg.Host, cfg.Port, cfg.LameDuckGrace = "127.0.0.1", -1, 0
		n, err := Start(Program{Hooks: func(*Node) Hooks { return Hooks{Cluster: c} }}, cfg, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		signals := make(chan os.Signal, 1)
		signals <- sig
		err = n.run(signals, nil)
		close(signals)
		want := []string{"open, listening false", "start, listening true", "leave", "close"}
		if sig != os.Interrupt { // lame duck mode calls Leave at its start and at its end
			want = slices.Insert(want, 2, "leave")
		}
		if err != nil || !slices.Equal(c.calls, want) {
			t.Errorf("%v: %q, %v", sig, c.calls, err)
		}
	}
}
