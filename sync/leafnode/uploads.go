package leafnode

import (
	"bytes"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

// An edge uploads what a remote brings, like any other message: it exports it, or writes it to an import.
// If several edges upload the same subjects, the hub stores a copy from each. An edge must not drop such a
// message, because it may be the only one that has it. So each edge names the subject filters that it
// uploads, in subscriptions that reach the other edges, and reports a filter that it shares.

// uploadIdle is how long after its last message a filter stays announced.
const uploadIdle = time.Hour

// upload is a subject filter whose messages cross the connection, and also go to the hub.
type upload struct {
	interest broker.Interest
	crossed  time.Time // the latest message
	brought  time.Time // the latest message from the peer
}

// onUpload implements [broker.LeafNode.Uploaded].
func (c *conn) onUpload(filter string, subj []byte, fromPeer bool) {
	// The read loop is the caller for the peer's messages. A mapped one, as through a domain, may be for this edge alone.
	if fromPeer && !bytes.Equal(subj, c.inbound.msg.Target()) {
		return
	}
	if targets := c.s.options().ExportTargets; fromPeer && targets != nil && c.toHub.Load() { // the hub's own stream may have it too
		c.sample(subj, func() []string { return targets(c.about.Account, subj) })
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	u := c.uploads[filter]
	if u == nil {
		u = c.addUpload(filter)
	}
	u.crossed = time.Now()
	if fromPeer {
		u.brought = u.crossed
		c.checkUpload(filter, u)
	}
}

// addUpload announces a filter until it is idle. The caller holds mu.
func (c *conn) addUpload(filter string) *upload {
	if c.uploads == nil {
		c.uploads = map[string]*upload{}
		go c.expireUploads()
	}
	u := &upload{interest: broker.Interest{Subject: guard.UploadPrefix + hash(filter, 12)}}
	c.uploads[filter] = u
	c.announce(u.interest, 1)
	return u
}

func (c *conn) expireUploads() {
	for {
		if !retry.Sleep(c.ctx, incidentLifetime) {
			return
		}
		c.mu.Lock()
		for filter, u := range c.uploads {
			if time.Since(u.crossed) >= uploadIdle {
				c.announce(u.interest, -1)
				delete(c.uploads, filter)
			}
		}
		c.mu.Unlock()
	}
}

// checkUploads follows another edge's announcement, which may arrive after the message that caused it.
func (c *conn) checkUploads() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for filter, u := range c.uploads {
		c.checkUpload(filter, u)
	}
}

// checkUpload reports a filter if the peer has just brought a message that another edge uploads too. The
// caller holds mu.
func (c *conn) checkUpload(filter string, u *upload) {
	if c.inbound.subs[u.interest] == nil || time.Since(u.brought) >= time.Minute {
		return
	}
	c.s.shared.report(filter)
	if c.mayWarn(&c.lastWarn) {
		c.log.Warn("a remote brings messages that this edge and another both send to the hub; put their subjects into deny_imports of each edge's remote", "subjects", filter)
	}
}

// SharedUpload returns the subject filter of a recent message that this edge and another have both sent to the hub, or "".
func (s *Server) SharedUpload() string { return s.shared.recent() }
