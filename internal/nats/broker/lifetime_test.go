package broker

import (
	"bufio"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/testwait"
)

// Each client publishes to the previous client, and so holds it in its subject cache. Closed
// clients must still be garbage collected: the one connected client may keep only the last of them
// reachable.
func TestClientsThatAreGoneAreForgotten(t *testing.T) {
	s := run(t, Options{})
	const clients = 100
	var freed atomic.Int64
	var last *raw
	for i := range clients {
		r := rawDial(t, s)
		r.send(quiet + fmt.Sprintf("SUB dm.%d 1\r\nPING\r\n", i))
		r.expect("PONG\r\n")
		s.mu.Lock()
		for _, c := range s.clients {
			if c.info.Load().ID == uint64(i+1) {
				runtime.AddCleanup(c, func(struct{}) { freed.Add(1) }, struct{}{})
			}
		}
		s.mu.Unlock()
		if last != nil {
			for range 3 {
				r.send(fmt.Sprintf("PUB dm.%d 1\r\nx\r\n", i-1))
				last.expect(fmt.Sprintf("MSG dm.%d 1 1\r\nx\r\n", i-1))
			}
			_ = last.conn.Close()
			testwait.Until(t, "the client to leave", func() bool { return s.Stats().Connections == 1 })
		}
		last = r
	}
	testwait.Until(t, "clients to be freed", func() bool {
		runtime.GC()
		return freed.Load() >= clients-5
	})
}

// A client is not disconnected as stale while a handler blocks its read loop, for example on a slow
// disk, although its PONGs are not read during that time.
func TestPingsWhileHandled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := New(Options{NoListen: true, PingInterval: time.Second, MaxPingsOut: 2})
		check(t, err)
		_, err = s.Account().Handle("slow", func(*Msg) { time.Sleep(30 * time.Second) })
		check(t, err)
		conn, err := s.InProcessConn()
		check(t, err)
		answers := make(chan string, 100)
		go func() {
			for text := range answers {
				_, _ = conn.Write([]byte(text))
			}
		}()
		answers <- "CONNECT {\"verbose\":false}\r\nPUB slow 0\r\n\r\nPUB slow 0\r\n\r\nPING\r\n"
		lines := bufio.NewReader(conn)
		for pongs := 0; pongs == 0; {
			line, err := lines.ReadString('\n')
			if err != nil {
				t.Fatalf("cut off after %v: %v", time.Since(s.start), err)
			}
			switch line {
			case "PING\r\n":
				answers <- "PONG\r\n"
			case "PONG\r\n":
				pongs++
			}
		}
		close(answers)
		// A client that stops sending is stale.
		for line := ""; line != "-ERR 'Stale Connection'\r\n"; {
			line, err = lines.ReadString('\n')
			check(t, err)
		}
		check(t, s.Shutdown(t.Context()))
	})
}

// A reloaded ping interval applies to connected clients.
func TestReloadOfThePingInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := Options{NoListen: true, PingInterval: time.Hour}
		s, err := New(opts)
		check(t, err)
		conn, err := s.InProcessConn()
		check(t, err)
		lines := bufio.NewReader(conn)
		_, err = lines.ReadString('\n')
		check(t, err)
		synctest.Wait()
		opts.PingInterval = time.Second
		check(t, s.Reload(opts))
		began := time.Now()
		if line, err := lines.ReadString('\n'); line != "PING\r\n" || time.Since(began) != time.Second {
			t.Errorf("%q, %v after %v", line, err, time.Since(began))
		}
		check(t, conn.Close())
		check(t, s.Shutdown(t.Context()))
	})
}
