package cluster

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
)

// Register the fault "burst". Other faults may overlap it and drop its messages, so TestSeeds
// checks only that the streams survive it.
func init() {
	faults["burst"] = func(w *world) {
		m := w.shuffled()
		w.burst(m[0], m[1], 1+w.IntN(8), 2, w.upTo(100*time.Millisecond))
	}
}

const burstSize = 1_000_000 // bytes per message

// burst makes several clients of one node publish large messages to a client of another node, over
// a route with the given delay. It returns how many have arrived.
func (w *world) burst(from, to *machine, publishers, each int, delay time.Duration) int {
	w.logf("FAULT burst from %s to %s: %d times %d messages, delay %v", from.name, to.name, publishers, each, delay)
	subject := fmt.Sprint("burst.", w.tick())
	sub := w.dialPlain(to)
	if sub == nil {
		return 0
	}
	fmt.Fprintf(sub, "SUB %s 1\r\n", subject)
	var got atomic.Int64
	var reading, publishing sync.WaitGroup
	reading.Go(func() {
		for in := bufio.NewReader(sub); ; {
			line, err := in.ReadString('\n')
			if err != nil {
				return
			}
			if strings.HasPrefix(line, "MSG ") {
				if _, err := in.Discard(burstSize); err == nil {
					got.Add(1)
				}
			}
		}
	})
	time.Sleep(100 * time.Millisecond) // let the subscription reach the other nodes
	w.net.Slow(from.name, to.name, delay)
	msg := fmt.Appendf(nil, "PUB %s %d\r\n%s\r\n", subject, burstSize, make([]byte, burstSize))
	for range publishers {
		if c := w.dialPlain(from); c != nil {
			defer c.Close()
			go io.Copy(io.Discard, c)
			publishing.Go(func() {
				for range each {
					c.Write(msg)
				}
			})
		}
	}
	publishing.Wait()
	for last := int64(-1); got.Load() > last; time.Sleep(time.Second) {
		last = got.Load()
	}
	sub.Close()
	reading.Wait()
	return int(got.Load())
}

// dialPlain connects a client to a node, or returns nil.
func (w *world) dialPlain(m *machine) net.Conn {
	c, err := simnet.Dialer{Host: w.net.Host("clients"), Timeout: 100 * time.Millisecond}.Dial("tcp", m.name+clientPort)
	if err != nil {
		return nil
	}
	c.SetDeadline(time.Now().Add(testwait.Patience))
	io.WriteString(c, `CONNECT {"verbose":false}`+"\r\n")
	return c
}

// A burst of messages is larger than a route's send queue. No message may be lost.
func TestBurstLosesNothing(t *testing.T) {
	scenario(t, func(w *world, leader, second, _ *machine) {
		const publishers = 80
		if got := w.burst(second, leader, publishers, 1, 5*time.Millisecond); got != publishers {
			w.violate("%d of %d messages of a burst arrive", got, publishers)
		}
		w.progress()
	})
}
