package cluster

import (
	"cmp"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
)

var flagMoveMiB = flag.Int("movemib", 0, "the size of the larger stream in TestMoveHaltDoesNotGrowWithTheStream")

type lineWriter func(string)

func (w lineWriter) Write(line []byte) (int, error) {
	w(string(line))
	return len(line), nil
}

// fileBytes returns what the process has read and written with system calls.
func fileBytes() (int64, error) {
	var read, written int64
	text, err := os.ReadFile("/proc/self/io")
	if err == nil {
		_, err = fmt.Sscanf(string(text), "rchar: %d\nwchar: %d", &read, &written)
	}
	return read + written, err
}

// haltCost moves a stream on real files. It returns the bytes that files and the gateway carry from the halt until
// the source lets go.
func haltCost(t *testing.T, mib int) int64 {
	var cost atomic.Int64
	bubble.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // lets the client's timers expire
		network, left := simnet.New(), make(chan struct{})
		network.SetDelay(time.Millisecond)
		total := func() int64 {
			files, _ := fileBytes()
			return files + network.Bytes("north0", "south0") + network.Bytes("south0", "north0")
		}
		log := slog.New(slog.NewTextHandler(lineWriter(func(line string) {
			if strings.Contains(line, "step=halt") {
				cost.Store(-total())
			} else if strings.Contains(line, "step=leave") {
				cost.Add(total())
				close(left)
			}
		}), nil))
		start := func(name, other string) *nodetest.Cluster {
			return nodetest.Start(t, nodetest.Options{Name: name, Nodes: 1, Net: network, Gateways: []string{other}, Configure: func(_ int, c *nodetest.Config) { c.Node.Log = log }})
		}
		n, s := start(north, south), start(south, north)
		n.Await("the gateways connect", func() bool { return n.Nodes[0].Node.Gateway.Complete() && s.Nodes[0].Node.Gateway.Complete() })
		nc := n.Connect(0)
		request := func(m message) {
			res, err := nc.Request(m.subject, m.data, testwait.Patience)
			if err == nil {
				err = message{data: res.Data}.decode(nil)
			}
			if err != nil {
				t.Fatalf("%s: %v", m.subject, err)
			}
		}
		config := streamConfig("SALES", object{"num_replicas": 1})
		request(apiRequest("STREAM.CREATE.SALES", config))
		for range 4 * mib {
			request(message{subject: "SALES.a", data: make([]byte, 256<<10)})
		}
		request(apiRequest("STREAM.UPDATE.SALES", placed(config, south)))
		select {
		case <-left:
		case <-time.After(testwait.Patience):
			t.Fatal("the stream does not move")
		}
	})
	return cost.Load()
}

func TestMoveHaltDoesNotGrowWithTheStream(t *testing.T) {
	if _, err := fileBytes(); err != nil {
		t.Skip("this system does not count a process's reads and writes")
	}
	few, many := effort.Pick(1, 10), cmp.Or(*flagMoveMiB, effort.Pick(10, 100))
	small, large := haltCost(t, few), haltCost(t, many)
	t.Logf("the halt takes %d bytes at %d MiB, and %d at %d MiB", small, few, large, many)
	if small <= 0 || large > small+1<<20 {
		t.Error("the halt's cost depends on the stream's size")
	}
}
