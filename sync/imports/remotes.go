package imports

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// A remote in `leafnodes` may be a second way to the hub. The hub then sends a write back to the edge,
// which must not write it again. If the remote is the hub itself, the broker knows that. Behind a
// nats-server it shows only when a write returns.

const (
	// serverTopic is the topic of the notice in which an edge with a remote names its server ID; see
	// [guard.OwnHubPrefix].
	serverTopic = "feed-server"
	maxServerID = 64
	// headerWritten marks a remote's message that an edge has written. It lists the identities of the hubs' streams.
	headerWritten = "Petiole-Written"
	// echoPause is how long an import takes no messages of remotes after a write has returned.
	echoPause = 10 * time.Minute
)

// nameServer sends the notice of serverTopic, if the edge has a remote and a connection.
func (e *Edge) nameServer() {
	if settings, link, _ := e.state(); link != nil && settings != nil && settings.HasRemote {
		link.s.Notify(serverTopic, []byte(e.o.ServerID))
	}
}

// onServer subscribes to the subject by which the edge recognizes its hub, until the connection ends.
func (e *hubSession) onServer(id []byte) {
	subj := guard.OwnHubPrefix + string(id)
	if len(id) > maxServerID || !subject.ValidLiteral(subj) {
		return
	}
	e.announce.Do(func() {
		account := e.hub.o.Engine.BrokerAccount(e.account())
		if sub, err := account.Handle(subj, (*broker.Msg).Decline); err == nil { // the subject is valid
			context.AfterFunc(e.s.Context(), sub.Close)
		}
	})
}

// marked returns a remote's message with headerWritten, or nil if the hub's stream has it already.
func (e *Edge) marked(r writeRoute, m *broker.Msg) *broker.Msg {
	st, ok := e.o.Engine.StreamOf(r.account, r.stream)
	if !ok || st.SharedConfig().Import == nil {
		return nil
	}
	origin := st.CopyPosition(st.SharedConfig().Mirror).Origin
	written, _ := wire.HeaderValue(m.Header, headerWritten)
	e.mu.Lock()
	defer e.mu.Unlock()
	state := e.importOf(r.stream)
	if slices.Contains(strings.Fields(string(written)), origin) {
		if !state.echoes() {
			e.o.Log.Warn("a remote in `leafnodes` leads to the hub, which stores some writes to an import twice; remove the remote, or deny the import's subjects in it",
				"stream", r.stream, "subject", string(m.Subject))
		}
		state.echoAt = time.Now()
	}
	if state.echoes() {
		return nil
	}
	marked := *m
	origins := bytes.TrimSpace(fmt.Appendf(nil, "%s %s", written, origin))
	unmarked := wire.WithoutHeader(nil, m.Header, headerWritten)
	marked.Header = wire.WithHeader(nil, unmarked, headerWritten, string(origins))
	return &marked
}

func (s *importState) echoes() bool { return !s.echoAt.IsZero() && time.Since(s.echoAt) < echoPause }

// Echoing returns the imports whose writes have recently returned through a remote.
func (e *Edge) Echoing() (streams []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for name, state := range e.imports {
		if state.echoes() {
			streams = append(streams, name)
		}
	}
	slices.Sort(streams)
	return streams
}
