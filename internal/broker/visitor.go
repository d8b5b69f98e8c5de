package broker

import (
	"context"
	"errors"
	"slices"
)

// Edges come over links and people over HTTP, not as clients, and may show the same credentials.

// ConnEdge is the way in which an edge connects, among those that a user may be restricted to.
const ConnEdge = "LEAFNODE"

// ErrNoAdmit says that there is no [Options.Admit] to ask.
var ErrNoAdmit = errors.New("nobody decides about credentials here")

// Admit has [Options.Admit] decide about somebody who is no client. l has what is shown.
func (s *Server) Admit(ctx context.Context, l *Login) (*Admission, error) {
	set := s.set.Load()
	if set.Admit == nil {
		return nil, ErrNoAdmit
	}
	l.visit(s, set)
	adm, err := set.Admit(ctx, l)
	if err == nil && adm == nil {
		err = ErrNotAuthorized
	}
	return adm, err
}

// Identify decides about somebody who is no client by what decides about clients: [Options.Admit]
// or the configured users. Who proves nothing is nobody, even where clients need not log in. It may
// be asked again with the same l.
func (s *Server) Identify(ctx context.Context, l *Login) (*Admission, error) {
	set := s.set.Load()
	if l.User == "" && l.Token == "" && l.Signature == "" || set.Admit == nil && !set.auth.on() {
		return nil, ErrNotAuthorized
	}
	decide := s.Admit
	if set.Admit == nil {
		l.visit(s, set)
		decide = func(context.Context, *Login) (*Admission, error) { return l.Listed() }
	}
	adm, err := decide(ctx, l)
	if anybody := set.auth.noAuth; err == nil && anybody != nil && adm.User != nil && adm.User.Name == anybody.Name && adm.User.NKey == anybody.NKey {
		err = ErrNotAuthorized
	}
	return adm, err
}

// visit has l be decided about by the server as it is set up now. What has been proven before is
// not found out again.
func (l *Login) visit(s *Server, set *settings) {
	var before proof
	if l.id != nil {
		before = l.id.proved
	}
	l.srv, l.ln = s, set.listeners[ConnStandard]
	l.id = &identity{
		arg:   &connectArg{User: l.User, Pass: l.Password, Token: l.Token, NKey: l.NKey, JWT: l.JWT, Sig: l.Signature, Name: l.Name},
		nonce: l.Nonce, cert: l.Cert, kind: l.ConnType, proved: before,
	}
}

// WatchLogins has fn, which must not block, called with an account whenever [Server.Reconsider]
// is, until cancel is called.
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

// tellWatchers tells those that watch logins of an account.
func (s *Server) tellWatchers(account string) {
	s.accMu.Lock()
	list := s.loginWatchers
	s.accMu.Unlock()
	for _, fn := range list {
		(*fn)(account)
	}
}

// MayPublish reports whether the permissions let somebody publish to the literal subject; nil
// permits everything.
func (p *Permissions) MayPublish(subject string) bool {
	return newPerms(p).mayPublish([]byte(subject))
}

// MaySubscribe reports whether the permissions let a user subscribe to the subject, and whether
// they then deny none of its messages. nil permits everything.
func (p *Permissions) MaySubscribe(subject string) (ok, whole bool) {
	if p == nil {
		return true, true
	}
	ok, filtered := newPerms(p).maySubscribe(subject, "")
	return ok, ok && !filtered
}
