package peering

import (
	"bytes"
	"io"
	"net"
	"testing"
)

// The socket fills up while the peer does not read, so Push switches from direct writes to
// queueing.
func TestPushKeepsOrderOnAFullSocket(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	near, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	far, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()

	o := NewOutbox()
	defer o.Close()
	o.tryWrite = tryWriter(near)
	var want []byte
	for i := 0; o.Pending() < 3*maxPush; i++ {
		content := bytes.Repeat([]byte{byte(i)}, maxPush-i%100)
		if want = Append(want, TypeOpaque, content); !o.Push(1<<20, TypeOpaque, content) {
			t.Fatal("a frame was dropped below the limit")
		}
	}
	if o.tryWrite != nil && o.Pending() == len(want) {
		t.Error("Push wrote nothing itself")
	}
	go o.drain(near)
	got := make([]byte, len(want))
	if _, err := io.ReadFull(far, got); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the frames differ from those pushed: %v", err)
	}
}
