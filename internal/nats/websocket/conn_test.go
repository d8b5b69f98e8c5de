package websocket

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/url"
	"strings"
	"testing"
)

// connect returns both ends of a WebSocket over a pipe.
func connect(t *testing.T, offer Offer, o *Options) (client, server *Conn, err error) {
	near, far := net.Pipe()
	t.Cleanup(func() { near.Close(); far.Close() })
	done := make(chan struct{})
	go func() {
		defer close(done)
		if h, err := Upgrade(far, false, o); err == nil && h.Leaf {
			server = Server(far, h)
		}
	}()
	client, err = Client(near, &url.URL{Host: "hub", Path: "/a" + LeafPath}, offer)
	<-done
	return client, server, err
}

func TestConnCarriesBytesBothWays(t *testing.T) {
	data := bytes.Repeat([]byte("LMSG a 1\r\nx\r\n"), 12_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data[:70_000])
	for _, offer := range []Offer{{}, {Compression: true}, {Unmasked: true}} {
		t.Run(fmt.Sprint(offer), func(t *testing.T) {
			client, server, err := connect(t, offer, &Options{Leaf: true, Compression: true})
			if err != nil || client.compress != offer.Compression || client.mask == offer.Unmasked {
				t.Fatalf("%+v, %v", client, err)
			}
			for _, ends := range [][2]*Conn{{client, server}, {server, client}} {
				for _, size := range []int{1, 125, 126, MaxData, len(data)} {
					written := make(chan error, 1)
					go func() {
						_, err := ends[0].Write(data[:size])
						written <- err
					}()
					got := make([]byte, size)
					if _, err := io.ReadFull(ends[1], got); errors.Join(err, <-written) != nil || !bytes.Equal(got, data[:size]) {
						t.Fatalf("%d bytes do not arrive: %v", size, err)
					}
				}
			}
		})
	}
}

func TestConnAnswersPing(t *testing.T) {
	client, server, err := connect(t, Offer{Unmasked: true}, &Options{Leaf: true})
	if err != nil {
		t.Fatal(err)
	}
	go func() { _, _ = client.Read(make([]byte, 16)) }()
	if _, err := server.Conn.Write([]byte{bitFinal | opPing, 1, 'x'}); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 3)
	if _, err := io.ReadFull(server.Conn, got); err != nil || !bytes.Equal(got, AppendPong(nil, []byte("x"))) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestClientNamesRefusal(t *testing.T) {
	if _, _, err := connect(t, Offer{}, &Options{}); err == nil || !strings.Contains(err.Error(), "status 404") {
		t.Errorf("got %v", err)
	}
}
