package jetstream

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
)

// A client that sends a pull request and unsubscribes in the same socket write is delivered no
// messages. Such messages would reach no one, and would wait for their acknowledgements. An
// acknowledgement with +NXT counts as a pull request.
func TestPullTakenBack(t *testing.T) {
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 9)
	cons := must(s.CreateConsumer(testContext(t), jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy}))
	conn := must(net.Dial("tcp", strings.TrimPrefix(n.srv.ClientURL(), "nats://")))
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(testwait.Patience))
	r := bufio.NewReader(conn)
	must(r.ReadString('\n'))
	must(io.WriteString(conn, `CONNECT {"verbose":false,"headers":true}`+"\r\n"))
	pull := func(subject, body, then string) []string {
		t.Helper()
		must(io.WriteString(conn, fmt.Sprintf("SUB in.1 1\r\nPUB %s in.1 %d\r\n%s\r\n%sPING\r\n", subject, len(body), body, then)))
		var lines []string
		for pongs := 0; pongs < 2; {
			switch line := must(r.ReadString('\n')); {
			case line == "PONG\r\n":
				if pongs++; pongs == 1 { // send a second PING: pull requests are served only after all data of a socket read is parsed, which is after the first PONG
					must(io.WriteString(conn, "PING\r\n"))
				}
			case !strings.HasPrefix(line, "INFO"):
				lines = append(lines, line)
			}
		}
		return lines
	}
	const next = "$JS.API.CONSUMER.MSG.NEXT.S.C"
	waiting := func(want int) {
		t.Helper()
		if info := must(cons.Info(testContext(t))); info.NumAckPending != want {
			t.Errorf("%d messages wait to be acknowledged, want %d", info.NumAckPending, want)
		}
	}
	if got := pull(next, `{"batch":5}`, "UNSUB 1\r\n"); len(got) != 0 {
		t.Errorf("got %q", got)
	}
	waiting(0)
	line := strings.Join(pull(next, `{"batch":1}`, ""), "")
	f := strings.Fields(line) // the line has the form "MSG s 1 $JS.ACK... 1 0"
	if len(f) != 6 {
		t.Fatalf("got %q", line)
	}
	waiting(1)
	if got := pull(f[3], `+NXT {"batch":5}`, "UNSUB 1\r\n"); len(got) != 0 {
		t.Errorf("got %q", got)
	}
	waiting(0)
}

// If pull requests arrive together, the one with the highest priority gets the waiting messages.
func TestPullsOfOneReadGoByPriority(t *testing.T) {
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 3)
	cons := must(s.CreateConsumer(testContext(t), jetstream.ConsumerConfig{
		Durable: "C", PriorityPolicy: jetstream.PriorityPolicyPrioritized, PriorityGroups: []string{"g"},
	}))
	svc := must2(n.e.Stream("S")).serving()
	must(n.srv.Account().Handle("both", func(m *broker.Msg) { // send both pull requests from one handler, so that the server sees them as part of the same socket read
		for _, priority := range []int{1, 0} {
			pull := *m
			pull.Reply, pull.Data = fmt.Appendf(nil, "in.%d", priority), fmt.Appendf(nil, `{"batch":3,"group":"g","priority":%d}`, priority)
			svc.Delivery.Pull("C", &pull)
		}
	}))
	low, high := must(js.Conn().SubscribeSync("in.1")), must(js.Conn().SubscribeSync("in.0"))
	if err := js.Conn().Publish("both", nil); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		must(high.NextMsg(testwait.Patience))
	}
	if info := must(cons.Info(testContext(t))); info.NumWaiting != 1 {
		t.Errorf("%d requests wait, want that of %s", info.NumWaiting, low.Subject)
	}
}
