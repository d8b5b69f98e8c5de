package tcp

import (
	"io"
	"net"
	"testing"
)

// The count follows the system's packets, however small they are.
func TestSystemCountsThePackets(t *testing.T) {
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		if far, err := ln.Accept(); err == nil {
			io.Copy(far, far)
			far.Close()
		}
	}()
	sock, err := net.Dial("tcp4", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	total, before := 0, systemCounts(sock)
	m := newMetered(sock, func(sent, received int) { total += sent + received }, packet)
	defer m.Close()
	if !m.exact {
		t.Skip("this system counts no packets")
	}
	const echoes = 20
	for range echoes {
		m.Write([]byte{1})
		m.Read(make([]byte, 10))
	}
	m.report(0, 0, 0)
	packets := int(m.last.in - before.in + m.last.out - before.out)
	if want := 2*echoes + packets*header4 + int(m.last.repeatedBytes); total != want || packets < 2*echoes {
		t.Errorf("%d bytes in %d packets, want %d", total, packets, want)
	}
}
