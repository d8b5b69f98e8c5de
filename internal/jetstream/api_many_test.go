package jetstream

import (
	"bufio"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
)

// A response of many messages arrives at the client's pace, even if it far exceeds the client's
// pending limit. It ends when the client disconnects.
func TestManyAsRead(t *testing.T) {
	const count, size = 64, 256 << 10
	n := startNodeOn(t, t.TempDir(), broker.Options{Host: "127.0.0.1", Port: -1, MaxPending: 2 << 20})
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, AllowDirect: true, Storage: jetstream.MemoryStorage})
	for i := range count {
		if _, err := js.Publish(testContext(t), fmt.Sprint("s.", i), make([]byte, size)); err != nil {
			t.Fatal(err)
		}
	}
	conn := must(n.srv.InProcessConn()) // an unbuffered connection: writes block until the client reads
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(testwait.Patience))
	r := bufio.NewReader(conn)
	must(r.ReadString('\n'))
	must(io.WriteString(conn, `CONNECT {"verbose":false,"headers":true}`+"\r\nSUB in.* 1\r\n"))
	pending := func() int64 {
		for _, c := range n.srv.Conns() {
			if c.ID == 2 {
				return c.Pending
			}
		}
		return 0
	}
	for i, body := range []string{fmt.Sprintf(`{"seq":1,"batch":%d}`, 300_000), `{"multi_last":["s.>"]}`} {
		must(fmt.Fprintf(conn, "PUB $JS.API.DIRECT.GET.S in.%d %d\r\n%s\r\n", i, len(body), body))
		testwait.Until(t, "something waits to be read", func() bool { return pending() > size })
		got := 0
		for line := ""; !strings.HasPrefix(line, "NATS/1.0 204"); {
			line = must(r.ReadString('\n'))
			if strings.HasPrefix(line, "Nats-Sequence") {
				got++
			}
		}
		if got != count {
			t.Errorf("%s: %d of %d messages", body, got, count)
		}
	}
	must(io.WriteString(conn, "PUB $JS.API.DIRECT.GET.S in.3 21\r\n{\"seq\":1,\"batch\":999}\r\n"))
	testwait.Until(t, "an answer is under way", func() bool { return n.e.frontend.answers.Clients() == 1 })
	_ = conn.Close()
	testwait.Until(t, "it ends", func() bool { return n.e.frontend.answers.Clients() == 0 })
}
