package broker

import (
	"context"
	"errors"
	"slices"
)

// This file authenticates callers that are not NATS clients: edges that connect to a hub, and
// people who use HTTP. They may use the same credentials as clients.

// ConnEdge is the connection type of an edge, for [User.ConnTypes].
const ConnEdge = "LEAFNODE"

// ErrNoAdmit is returned if [Options.Admit] is not set.
var ErrNoAdmit = errors.New("no external authentication is configured")

// Admit passes the credentials of an external caller to [Options.Admit].
func (s *Server) Admit(ctx context.Context, l *Login) (*Admission, error) {
	set := s.set.Load()
	if set.Admit == nil {
		return nil, ErrNoAdmit
	}
	l.prepareExternal(ctx, s, set)
	adm, err := set.Admit(ctx, l)
	if err == nil && adm == nil {
		err = ErrNotAuthorized
	}
	return adm, err
}

// Identify authenticates an external caller like a client, by [Options.Admit] or by the configured
// users. It refuses a caller without credentials, even if clients need none. It may be called again
// with the same l.
func (s *Server) Identify(ctx context.Context, l *Login) (*Admission, error) {
	set := s.set.Load()
	if l.User == "" && l.Token == "" && l.Signature == "" || set.Admit == nil && !set.auth.on() {
		return nil, ErrNotAuthorized
	}
	decide := s.Admit
	if set.Admit == nil {
		l.prepareExternal(ctx, s, set)
		decide = func(context.Context, *Login) (*Admission, error) { return l.Listed() }
	}
	adm, err := decide(ctx, l)
	if anybody := set.auth.noAuth; err == nil && anybody != nil && adm.User != nil && adm.User.Name == anybody.Name && adm.User.NKey == anybody.NKey {
		err = ErrNotAuthorized
	}
	return adm, err
}

// prepareExternal makes l, the login of a caller that is not a NATS client, use the server's
// current settings. It keeps the cached result of an earlier password check.
func (l *Login) prepareExternal(ctx context.Context, s *Server, set *settings) {
	var before proof
	if l.id != nil {
		before = l.id.proved
	}
	l.srv, l.ln = s, set.listeners[ConnStandard]
	l.id = &identity{
		arg:   &connectArg{User: l.User, Pass: l.Password, Token: l.Token, NKey: l.NKey, JWT: l.JWT, Sig: l.Signature, Name: l.Name},
		nonce: l.Nonce, cert: l.Cert, kind: l.ConnType, proved: before,
		compareSlow: func(hash, got string) bool { return s.hashes.compare(ctx, hash, got, justWait) },
	}
}

// WatchLogins registers fn until cancel is called. Each time [Server.Reconsider] is called for an
// account, fn is called with that account's name. fn must not block.
func (s *Server) WatchLogins(fn func(account string)) (cancel func()) {
	s.accMu.Lock()
	defer s.accMu.Unlock()
	w := &fn
	s.loginWatchers = append(s.loginWatchers, w)
	return func() {
		s.accMu.Lock()
		defer s.accMu.Unlock()
		s.loginWatchers = slices.DeleteFunc(slices.Clone(s.loginWatchers), func(o *func(string)) bool { return o == w })
	}
}

// notifyLoginWatchers calls the functions registered with WatchLogins.
func (s *Server) notifyLoginWatchers(account string) {
	s.accMu.Lock()
	list := s.loginWatchers
	s.accMu.Unlock()
	for _, fn := range list {
		(*fn)(account)
	}
}

// MayPublish reports whether the permissions allow publishing to the literal subject. nil permits
// everything.
func (p *Permissions) MayPublish(subject string) bool {
	return newPerms(p).mayPublish([]byte(subject))
}

// MaySubscribe reports in ok whether the permissions let a user subscribe to the subject. whole
// reports whether the user would get all matching messages, because no deny entry withholds any.
// nil permits everything.
func (p *Permissions) MaySubscribe(subject string) (ok, whole bool) {
	if p == nil {
		return true, true
	}
	ok, filtered := newPerms(p).maySubscribe(subject, "")
	return ok, ok && !filtered
}
