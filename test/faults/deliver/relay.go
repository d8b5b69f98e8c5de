//go:build linux

package main

import (
	"context"
	"io"
	"net"
	"strconv"

	"petiole/test/faults/rig"
)

// relay returns a port that leads to another until ctx ends. When the server dies, the client reads the end of its
// connection, but no write fails. libmosquitto 2.0 discards a message at QoS 2 if it cannot write the PUBCOMP.
func relay(ctx context.Context, port string) (string, error) {
	l, err := net.Listen("tcp", rig.Addr(0))
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { l.Close() })
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			go pass(client.(*net.TCPConn), port)
		}
	}()
	return strconv.Itoa(l.Addr().(*net.TCPAddr).Port), nil
}

func pass(client *net.TCPConn, port string) {
	defer client.Close()
	if server, err := net.Dial("tcp", net.JoinHostPort("127.0.0.1", port)); err != nil {
		_ = client.CloseWrite()
	} else {
		defer server.Close()
		go func() {
			_, _ = io.Copy(client, server)
			_ = client.CloseWrite()
		}()
		_, _ = io.Copy(server, client)
	}
	_, _ = io.Copy(io.Discard, client)
}
