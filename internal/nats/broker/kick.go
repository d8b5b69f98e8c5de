package broker

import "errors"

// Errors of Kick and LameDuckClient. The texts are nats-server's.
var (
	errNoClient = errors.New("no such client or leafnode id")
	errNoID     = errors.New("no such client id")
	errNotAsync = errors.New("client does not support Lame Duck Mode or is not ready to receive the notification")
)

// Kick ends the connection of that id.
func (s *Server) Kick(id uint64) error {
	c := s.client(id)
	if c == nil {
		return errNoClient
	}
	c.finish(ErrKicked, "")
	return nil
}

// LameDuckClient sends one client the notice that [Server.LameDuck] sends to all: it should move to
// another server. The client is not disconnected.
func (s *Server) LameDuckClient(id uint64) error {
	c := s.client(id)
	switch {
	case c == nil:
		return errNoID
	case !c.async.Load():
		return errNotAsync
	}
	c.text(s.infoLine(c, s.set.Load(), c.tls.Load(), infoLameDuck), false)
	c.flush()
	return nil
}

// client returns the connected client with that ID, or nil.
func (s *Server) client(id uint64) *client {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.clients[id]
}
