//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

// latency holds one value for each of several rounds of measurement, sorted: the 99th percentile of
// a client's round-trip times. The lowest value shows the edge's own latency. The others include
// noise from the machine.
type latency []time.Duration

func (l latency) best() time.Duration { return l[0] }

func (l latency) String() string { return fmt.Sprintf("%v (median round %v)", l[0], l[len(l)/2]) }

// measure samples request latency in rounds. From the third round on it stops as soon as patience
// has passed, or the best round's 99th percentile is at most enough.
func measure(nc *nats.Conn, subject string, enough, patience time.Duration) (latency, error) {
	const requests = 500
	var rounds latency
	times := make([]time.Duration, requests)
	for began := time.Now(); ; {
		for i := range times {
			t := time.Now()
			if _, err := nc.Request(subject, []byte("ping"), 10*time.Second); err != nil {
				return nil, fmt.Errorf("request %d of the healthy client: %w", i, err)
			}
			times[i] = time.Since(t)
		}
		slices.Sort(times)
		rounds = append(rounds, times[requests*99/100])
		slices.Sort(rounds)
		if len(rounds) >= 3 && (rounds.best() <= enough || time.Since(began) > patience) {
			return rounds, nil
		}
	}
}

// slowly describes a connection that never finishes its login. The connection sends the text in the
// field first at once. Then it keeps repeating the text in the field then, one byte at a time.
type slowly struct {
	first, then string
	tls         bool // complete the TLS handshake first
}

// hold keeps a connection to addr open, without finishing its login, until ctx ends. If the edge
// closes the connection, hold opens another.
func hold(ctx context.Context, addr string, how slowly, open *atomic.Int64) {
	for ctx.Err() == nil {
		holdOne(ctx, addr, how, open)
		select { // pause before reconnecting: this check is about stalled connections, not a flood of them
		case <-ctx.Done():
		case <-time.After(time.Duration(rand.Int64N(int64(time.Second)))):
		}
	}
}

func holdOne(ctx context.Context, addr string, how slowly, open *atomic.Int64) {
	c, err := net.DialTimeout("tcp", addr, 5*time.Second)
	if err != nil {
		return
	}
	defer context.AfterFunc(ctx, func() { c.Close() })()
	defer c.Close()
	if how.tls {
		var info [4096]byte
		if _, err := c.Read(info[:]); err != nil {
			return
		}
		tc := tls.Client(c, &tls.Config{InsecureSkipVerify: true}) // skip verification: this test client talks only to the rig's own server
		if err := tc.HandshakeContext(ctx); err != nil {
			return
		}
		c = tc
	}
	open.Add(1)
	defer open.Add(-1)
	if _, err := io.WriteString(c, how.first); err != nil {
		return
	}
	var got [512]byte
	for i := 0; ; i++ {
		// Wait one second on average. The time is random, so that the connections do not all send
		// at once.
		until := time.Now().Add(time.Second/2 + time.Duration(rand.Int64N(int64(time.Second))))
		for {
			_ = c.SetReadDeadline(until)
			if _, err := c.Read(got[:]); errors.Is(err, os.ErrDeadlineExceeded) {
				break
			} else if err != nil {
				return
			}
		}
		if how.then != "" {
			if _, err := io.WriteString(c, how.then[i%len(how.then):][:1]); err != nil {
				return
			}
		}
	}
}

// recorder is a fake connection that records writes.
type recorder struct {
	net.Conn
	bytes.Buffer
}

func (r *recorder) Write(b []byte) (int, error) { return r.Buffer.Write(b) }
func (r *recorder) Read([]byte) (int, error)    { return 0, io.EOF }

// clientHello returns the first bytes that a TLS client sends.
func clientHello() string {
	var r recorder
	_ = tls.Client(&r, &tls.Config{ServerName: "edge.example"}).Handshake() // the handshake fails with EOF, after it has written the ClientHello
	return r.String()
}

func halfOpenTCP(ctx context.Context, b *bench) error {
	return halfOpen(ctx, b, "half-open-tcp", "", []slowly{
		{},
		{then: "CONNECT {\"verbose\":false,\"name\":\"" + strings.Repeat("x", 500)},
		{first: "CONNECT {}\r\nPUB x 100000\r\n", then: "x"},
		{first: "CONNECT {}\r\nSUB some.> 1\r\n", then: "PING\r\n"},
	})
}

func halfOpenTLS(ctx context.Context, b *bench) error {
	dir, err := os.MkdirTemp(b.dir, "tls-")
	if err != nil {
		return err
	}
	cert, key, _, err := rig.Certificate(dir, "edge")
	if err != nil {
		return err
	}
	hello := clientHello()
	// Make the edge's timeouts longer than this check, so that the unfinished connections stay open
	// while their cost is measured.
	config := fmt.Sprintf("tls { cert_file: %q, key_file: %q, timeout: 60 }\nauthorization { token: right, timeout: 60 }\n", cert, key)
	return halfOpen(ctx, b, "half-open-tls", config, []slowly{
		{},
		{then: hello},
		{first: hello},
		{tls: true, then: "CONNECT {\"verbose\":false,\"name\":\"" + strings.Repeat("x", 500)},
	})
}

// halfOpen starts a separate edge and keeps b.conns connections to it open without finishing their
// login. Meanwhile the 99th percentile of a well-behaved client's latency must not double.
func halfOpen(ctx context.Context, b *bench, name, config string, ways []slowly) error {
	return edgeAlone(b, name, config, func(p *rig.Process, addr string) error {
		opts := []nats.Option{nats.Token("right"), nats.MaxReconnects(0), nats.Timeout(rig.StartTimeout)}
		if strings.Contains(config, "tls") {
			opts = append(opts, nats.Secure(&tls.Config{InsecureSkipVerify: true}))
		}
		var conns [2]*nats.Conn
		for i := range conns {
			nc, err := connect(p, addr, opts...)
			if err != nil {
				return err
			}
			defer nc.Close()
			conns[i] = nc
		}
		if _, err := conns[0].Subscribe("healthy.p99", func(m *nats.Msg) { _ = m.Respond(m.Data) }); err != nil {
			return err
		}
		if err := conns[0].Flush(); err != nil {
			return err
		}
		before, err := measure(conns[1], "healthy.p99", 0, b.load)
		if err != nil {
			return err
		}
		idle, err := p.Usage()
		if err != nil {
			return err
		}

		ctx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		release := func() {
			cancel()
			wg.Wait()
		}
		defer release()
		var open atomic.Int64
		for i := range b.conns {
			wg.Go(func() { hold(ctx, addr, ways[i%len(ways)], &open) })
		}
		for end := time.Now().Add(time.Minute); open.Load() < int64(b.conns); time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				return fmt.Errorf("only %d of %d connections are open after a minute", open.Load(), b.conns)
			}
		}
		held := open.Load()
		attacked, err := measure(conns[1], "healthy.p99", 2*before.best(), 20*time.Second)
		if err != nil {
			return err
		}
		full, err := p.Usage()
		if err != nil {
			return err
		}
		release()
		// Measure the latency without the unfinished connections once more, because the machine's
		// load may have changed.
		after, err := measure(conns[1], "healthy.p99", 0, b.load)
		if err != nil {
			return err
		}
		each := (full.Anon - idle.Anon) / int64(b.conns)
		fmt.Printf("     %s: p99 of a client's requests %v, with %d connections half open %v, without them again %v; %d bytes of memory for each of them\n",
			name, before, held, attacked, after, each)
		if alone := max(before.best(), after.best()); attacked.best() > 2*alone {
			return fmt.Errorf("the healthy client's p99 is %v, more than twice the %v that it is without the attack", attacked.best(), alone)
		}
		if each > 64<<10 {
			return fmt.Errorf("%d bytes of memory for a connection that does nothing", each)
		}
		return nil
	})
}

// connect connects to an edge that may still be starting.
func connect(p *rig.Process, addr string, opts ...nats.Option) (nc *nats.Conn, err error) {
	for end := time.Now().Add(rig.StartTimeout); time.Now().Before(end) && p.Alive(); time.Sleep(10 * time.Millisecond) {
		if nc, err = nats.Connect("nats://"+addr, opts...); err == nil {
			return nc, nil
		}
	}
	return nil, fmt.Errorf("connect to the edge: %w\n%s", err, p.Log(2000))
}

// watchAnon tracks the peak anonymous memory of process p. The returned function ends that, and
// returns how far the peak rose above the initial value.
func watchAnon(p *rig.Process) (stop func() (int64, error), err error) {
	u, err := p.Usage()
	if err != nil {
		return nil, err
	}
	first, most := u.Anon, u.Anon
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil && err == nil {
			if u, err = p.Usage(); err == nil {
				most = max(most, u.Anon)
			}
			time.Sleep(5 * time.Millisecond)
		}
	})
	return func() (int64, error) {
		cancel()
		wg.Wait()
		return most - first, err
	}, nil
}

// clientFloods sends endless lines, false lengths and headers with a million fields, on many
// connections at once. The edge must refuse and close each, and its memory must not grow with the
// data sent.
func clientFloods(ctx context.Context, b *bench) error {
	const atOnce = 8
	const mostAnon = 64 << 20
	long := func(s string) string { return strings.Repeat(s, 10_000_000/len(s)) }
	con := `CONNECT {"verbose":false,"headers":true}` + "\r\n"
	floods := []string{
		con + "SUB " + long("a"),
		con + "PUB a" + long(".a"),
		con + "HPUB " + long("a "),
		con + "UNSUB " + long("1"),
		con + "PING" + long(" "),
		`CONNECT {"name":"` + long("x"),
		"CONNECT " + long("["),
		con + "PUB a 10000000\r\n" + long("x"),
		con + "PUB a " + strings.Repeat("9", 3000) + "\r\n" + long("x"),
		con + "PUB a 3\r\n" + long("x"),
		con + "PUB a 1048577\r\n" + long("x"),
		con + "HPUB a 10000000 10000000\r\nNATS/1.0\r\n" + long("a:b\r\n"),
		con + "HPUB a 20 10\r\n" + long("a:b\r\n"),
		con + "HPUB a 1048576 1048576\r\nNATS/1.0\r\n" + long("a:b\r\n"),
		con + "HPUB rows.bomb 1048576 1048576\r\nNATS/1.0\r\n" + long("a:\n"),
	}
	stop, err := watchAnon(b.site.Edge)
	if err != nil {
		return err
	}
	errs := make(chan error, atOnce)
	var next atomic.Int64
	for range atOnce {
		go func() {
			for {
				i := int(next.Add(1)) - 1
				if i >= 4*len(floods) || ctx.Err() != nil {
					errs <- nil
					return
				}
				flood := floods[i%len(floods)]
				if err := expectRefusal(b.site.EdgeAddr, flood); err != nil {
					errs <- fmt.Errorf("%.60q: %w", flood, err)
					return
				}
			}
		}()
	}
	for range atOnce {
		err = errors.Join(err, <-errs)
	}
	grown, usageErr := stop()
	fmt.Printf("     client-floods: memory grew by %d KiB\n", grown>>10)
	if grown > mostAnon {
		err = errors.Join(err, fmt.Errorf("the edge's memory grew by %d bytes", grown))
	}
	return errors.Join(err, usageErr)
}

// slowReaders runs subscribers that read nothing beside one that reads. The edge may buffer
// max_pending bytes for each stalled subscriber, and must then disconnect it.
func slowReaders(ctx context.Context, b *bench) error {
	const slow, pending, total, size = 8, 8 << 20, 256 << 20, 4 << 10
	const mostAnon = slow*pending + 48<<20
	return edgeAlone(b, "slow-readers", fmt.Sprintf("max_pending: %d\n", pending), func(p *rig.Process, addr string) error {
		good, err := connect(p, addr, nats.MaxReconnects(0))
		if err != nil {
			return err
		}
		defer good.Close()
		var got atomic.Int64
		sub, err := good.Subscribe("flood", func(*nats.Msg) { got.Add(1) })
		if err != nil {
			return err
		}
		if err := errors.Join(sub.SetPendingLimits(-1, -1), good.Flush()); err != nil {
			return err
		}
		for range slow {
			c, err := net.DialTimeout("tcp", addr, 5*time.Second)
			if err != nil {
				return err
			}
			defer c.Close()
			_ = c.(*net.TCPConn).SetReadBuffer(4 << 10)
			if _, err := io.WriteString(c, "CONNECT {\"verbose\":false}\r\nSUB flood 1\r\nPING\r\n"); err != nil {
				return err
			}
			var answer bytes.Buffer
			for buf := make([]byte, 512); !strings.HasSuffix(answer.String(), "PONG\r\n"); {
				_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
				n, err := c.Read(buf)
				if err != nil {
					return fmt.Errorf("subscribe: %w", err)
				}
				answer.Write(buf[:n])
			}
		}
		stop, err := watchAnon(p)
		if err != nil {
			return err
		}
		pub, err := connect(p, addr, nats.MaxReconnects(0))
		if err != nil {
			return err
		}
		defer pub.Close()
		data := make([]byte, size)
		for range total / size {
			if err := pub.Publish("flood", data); err != nil {
				return fmt.Errorf("publish: %w", err)
			}
		}
		if err := pub.FlushTimeout(time.Minute); err != nil {
			return fmt.Errorf("publish: %w", err)
		}
		for end := time.Now().Add(30 * time.Second); got.Load() < total/size && time.Now().Before(end) && ctx.Err() == nil; {
			time.Sleep(10 * time.Millisecond)
		}
		grown, err := stop()
		if err != nil {
			return err
		}
		cut := strings.Count(p.Log(1<<20), "does not keep up")
		fmt.Printf("     slow-readers: %d of %d were cut off, memory grew by %d KiB of %d that may be pending\n", cut, slow, grown>>10, slow*pending>>10)
		switch {
		case got.Load() != total/size:
			return fmt.Errorf("the subscriber that reads got %d of %d messages", got.Load(), total/size)
		case cut != slow:
			return fmt.Errorf("%d of %d that read nothing were cut off", cut, slow)
		case grown > mostAnon:
			return fmt.Errorf("the edge's memory grew by %d bytes", grown)
		}
		return nil
	})
}
