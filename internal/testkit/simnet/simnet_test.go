package simnet_test

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/simnet"
)

const delay = 10 * time.Millisecond

// connected runs test with both ends of a connection from host a to b:1.
func connected(t *testing.T, test func(t *testing.T, n *simnet.Network, a, b net.Conn)) {
	synctest.Test(t, func(t *testing.T) {
		n := simnet.New()
		n.SetDelay(delay)
		l, err := n.Host("b").Listen(":1")
		is(t, err, nil)
		a, err := n.Host("a").Dial(t.Context(), l.Addr().String())
		is(t, err, nil)
		b, err := l.Accept()
		is(t, err, nil)
		test(t, n, a, b)
	})
}

func is(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

func reads(t *testing.T, c net.Conn, want string, wantErr error) {
	t.Helper()
	c.SetReadDeadline(time.Now().Add(time.Second))
	buf := make([]byte, 64)
	n, err := c.Read(buf)
	is(t, err, wantErr)
	if string(buf[:n]) != want {
		t.Fatalf("read %q, want %q", buf[:n], want)
	}
}

func dial(n *simnet.Network) error {
	_, err := simnet.Dialer{Host: n.Host("a")}.Dial("tcp", "b:1")
	return err
}

func TestTransfer(t *testing.T) {
	connected(t, func(t *testing.T, n *simnet.Network, a, b net.Conn) {
		sent, began := bytes.Repeat([]byte("abc"), simnet.Window), time.Now()
		go func() {
			a.Write(sent)
			a.Close()
		}()
		got, err := io.ReadAll(b)
		is(t, err, nil)
		if took := time.Since(began); !bytes.Equal(got, sent) || took != 3*delay || n.Bytes("a", "b") != int64(len(sent)) {
			t.Errorf("got %d of %d bytes in %v, counted %d", len(got), len(sent), took, n.Bytes("a", "b"))
		}
		if ip := b.RemoteAddr().(*net.TCPAddr).IP; !ip.Equal(n.Host("a").IP()) {
			t.Errorf("the peer is %v", ip)
		}
	})
}

// A write waits while more bytes are unread than a changed line's window allows.
func TestWindowShrinks(t *testing.T) {
	connected(t, func(t *testing.T, n *simnet.Network, a, b net.Conn) {
		n.SetLine("a", "b", simnet.Line{Rate: 1 << 20})
		a.Write(make([]byte, simnet.Window+1))
		n.SetLine("a", "b", simnet.Line{})
		go func() {
			a.Write([]byte("x"))
			a.Close()
		}()
		synctest.Wait()
		got, err := io.ReadAll(b)
		if is(t, err, nil); len(got) != simnet.Window+2 {
			t.Errorf("got %d bytes", len(got))
		}
	})
}

func TestOneWayCut(t *testing.T) {
	connected(t, func(t *testing.T, n *simnet.Network, a, b net.Conn) {
		n.Cut("a", "b")
		io.WriteString(a, "held")
		io.WriteString(b, "back")
		reads(t, a, "back", nil)
		reads(t, b, "", os.ErrDeadlineExceeded)
		is(t, dial(n), os.ErrDeadlineExceeded)
		time.AfterFunc(delay, n.Heal)
		reads(t, b, "held", nil)
		n.Reset("b", "a")
		reads(t, a, "", syscall.ECONNRESET)
	})
}

func TestPause(t *testing.T) {
	connected(t, func(t *testing.T, n *simnet.Network, a, b net.Conn) {
		n.Host("b").Pause()
		is(t, dial(n), nil)
		io.WriteString(b, "late")
		reads(t, a, "", os.ErrDeadlineExceeded)
		a.SetWriteDeadline(time.Now().Add(time.Second))
		_, err := a.Write(make([]byte, simnet.Window+1))
		is(t, err, os.ErrDeadlineExceeded)
		n.Host("b").Resume()
		reads(t, a, "late", nil)
	})
}

func TestKill(t *testing.T) {
	connected(t, func(t *testing.T, n *simnet.Network, a, b net.Conn) {
		io.WriteString(b, "last")
		n.Host("b").Kill()
		reads(t, a, "last", nil)
		reads(t, a, "", io.EOF)
		reads(t, b, "", net.ErrClosed)
		is(t, dial(n), syscall.ECONNREFUSED)
	})
}

func TestPowerOff(t *testing.T) {
	connected(t, func(t *testing.T, n *simnet.Network, a, _ net.Conn) {
		n.Host("b").PowerOff()
		io.WriteString(a, "anybody?")
		reads(t, a, "", os.ErrDeadlineExceeded)
		is(t, dial(n), os.ErrDeadlineExceeded)
		_, err := n.Host("b").Listen(":1")
		is(t, err, nil)
		reads(t, a, "", syscall.ECONNRESET)
		is(t, dial(n), nil)
	})
}
