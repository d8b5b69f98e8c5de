package page

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"petiole/internal/nats/access/secret"
)

const (
	cookieName  = "petiole"
	idleTime    = 24 * time.Hour         // a session expires after this long without a request
	reviewTime  = time.Minute            // interval at which a session's credentials are rechecked
	refusalTime = 500 * time.Millisecond // a refused login takes at least this long, so that its timing does not reveal the reason
	nonceTime   = 2 * time.Minute        // how long a nonce is valid
	maxSessions = 1000
	maxLogin    = 64 << 10 // maximum size of a login request, in bytes
)

// sessions handles logins and holds the open sessions.
type sessions struct {
	authorizer Login
	reloads    func() uint64
	log        *slog.Logger
	key        [32]byte // signs nonces
	limiter    loginLimiter
	proxies    loginLimiter  // for all clients of a proxy together
	checks     chan struct{} // semaphore that limits concurrent credential checks, because bcrypt is expensive

	mu   sync.Mutex
	open map[[32]byte]*session // keyed by the hash of the cookie's value
}

// session is one login.
type session struct {
	visitor *Visitor
	used    time.Time // guarded by sessions.mu

	mu       sync.Mutex // held while the credentials are rechecked
	reviewed time.Time
	reloads  uint64 // see [Options.Reloads]; the count before the last check
	ended    bool
}

func newSessions(rule Login, reloads func() uint64, log *slog.Logger) *sessions {
	s := &sessions{authorizer: rule, reloads: reloads, log: log, checks: make(chan struct{}, 2), open: make(map[[32]byte]*session)}
	s.proxies.shares = proxyShares
	_, _ = rand.Read(s.key[:]) // rand.Read never fails
	return s
}

// ways responds with the accepted kinds of credentials and a nonce to sign.
func (s *sessions) ways(w http.ResponseWriter, _ *http.Request) {
	if s.authorizer == nil {
		writeError(w, http.StatusNotFound, "no login is required here")
		return
	}
	writeJSON(w, http.StatusOK, struct {
		Ways
		Nonce string `json:"nonce"`
	}{s.authorizer.Ways(), s.nonce(time.Now())})
}

// login checks the posted credentials and starts a session.
func (s *sessions) login(w http.ResponseWriter, r *http.Request) {
	if s.authorizer == nil {
		writeError(w, http.StatusNotFound, "no login is required here")
		return
	}
	var c Credentials
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxLogin)).Decode(&c); err != nil {
		writeError(w, http.StatusBadRequest, "a login is a JSON document with user and password, or token: "+err.Error())
		return
	}
	reloads := s.reloads()
	if v := s.authenticate(w, r, &c); v != nil {
		http.SetCookie(w, cookie(r, s.begin(v, reloads, time.Now()), 0))
		writeJSON(w, http.StatusOK, map[string]string{"user": v.Name})
	}
}

// authenticate checks credentials, at a limited rate for each address. If it refuses them,
// it answers the request and returns nil.
func (s *sessions) authenticate(w http.ResponseWriter, r *http.Request, c *Credentials) *Visitor {
	began := time.Now()
	c.IP, _, _ = net.SplitHostPort(r.RemoteAddr)
	v, wait, err := s.admit(r.Context(), c, forwardedFor(r))
	if wait > 0 {
		seconds := int(wait/time.Second) + 1
		w.Header().Set("Retry-After", strconv.Itoa(seconds))
		writeError(w, http.StatusTooManyRequests, "Too many attempts. Try again in "+strconv.Itoa(seconds)+" s.")
		return nil
	}
	if errors.Is(err, context.Canceled) && r.Context().Err() != nil {
		return nil // the client has disconnected, perhaps before the rate limit applied, so do not log it
	}
	if err != nil {
		s.log.Warn("login to the page refused", "user", secret.Claimed(c.User, s.authorizer.Lists(c.User)), "ip", c.IP, "reason", err)
		select {
		case <-time.After(time.Until(began.Add(refusalTime))):
		case <-r.Context().Done():
		}
		writeError(w, http.StatusForbidden, refusal(err))
		return nil
	}
	return v
}

// errNonce is the refusal for an expired or unknown nonce, which includes an old signature that is
// replayed.
const errNonce = RefusalError("That took too long. Choose the file once more.")

// admit checks the credentials, and limits how many checks run at once. If the client's address has
// exceeded the rate limit, it returns how long the client must wait instead. Only running and
// failed checks count towards the rate limit, because a monitoring tool may send many valid
// requests at once.
func (s *sessions) admit(ctx context.Context, c *Credentials, forwarded string) (*Visitor, time.Duration, error) {
	select {
	case s.checks <- struct{}{}:
		defer func() { <-s.checks }()
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	}
	client := cmp.Or(forwarded, c.IP)
	wait := s.limiter.take(client, time.Now())
	if wait == 0 && forwarded != "" {
		wait = s.proxies.take(c.IP, time.Now())
	}
	if wait > 0 {
		return nil, wait, nil
	}
	if c.Signature != "" && !s.issued(c.Nonce, time.Now()) {
		return nil, 0, errNonce
	}
	v, err := s.authorizer.Admit(ctx, c)
	if err == nil {
		s.limiter.refund(client, time.Now())
		if forwarded != "" {
			s.proxies.refund(c.IP, time.Now())
		}
	}
	return v, 0, err
}

// begin opens a session and returns the value for its cookie.
func (s *sessions) begin(v *Visitor, reloads uint64, now time.Time) string {
	value := rand.Text()
	s.mu.Lock()
	defer s.mu.Unlock()
	var oldest [32]byte
	for id, o := range s.open {
		if now.Sub(o.used) > idleTime {
			delete(s.open, id)
		} else if first := s.open[oldest]; first == nil || o.used.Before(first.used) {
			oldest = id
		}
	}
	if len(s.open) >= maxSessions {
		delete(s.open, oldest)
	}
	s.open[sha256.Sum256([]byte(value))] = &session{visitor: v, used: now, reviewed: now, reloads: reloads}
	return value
}

// visitor returns the user of the request's session, or nil if it has no valid one.
func (s *sessions) visitor(r *http.Request) *Visitor {
	for _, c := range r.CookiesNamed(cookieOf(r)) {
		id := sha256.Sum256([]byte(c.Value))
		if o := s.find(id, time.Now()); o == nil {
			continue
		} else if o.stillValid(r.Context(), s.reloads(), time.Now()) {
			return o.visitor
		}
		s.end(id)
	}
	return nil
}

// find returns the session with this ID and marks it as used. It returns nil if the session is
// unknown or expired.
func (s *sessions) find(id [32]byte, now time.Time) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.open[id]
	if o == nil || now.Sub(o.used) > idleTime {
		delete(s.open, id)
		return nil
	}
	o.used = now
	return o
}

func (s *sessions) end(id [32]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, id)
}

// stillValid reports whether the session's user is still authorized. The user may have been removed
// since the login.
func (o *session) stillValid(ctx context.Context, reloads uint64, now time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.ended && (reloads > o.reloads || now.Sub(o.reviewed) > reviewTime) {
		o.ended = !o.visitor.Recheck(context.WithoutCancel(ctx)) // a cancelled request must not end the session
		o.reviewed, o.reloads = now, reloads
	}
	return !o.ended
}

// logout ends the session that the request is part of.
func (s *sessions) logout(w http.ResponseWriter, r *http.Request) {
	for _, c := range r.CookiesNamed(cookieOf(r)) {
		s.end(sha256.Sum256([]byte(c.Value)))
	}
	http.SetCookie(w, cookie(r, "", -1))
	writeJSON(w, http.StatusOK, map[string]string{})
}

// cookieOf returns the name of the session cookie. It includes the port, because browsers share a
// host's cookies among all ports, and two servers may run on one machine.
func cookieOf(r *http.Request) string {
	if _, port, err := net.SplitHostPort(r.Host); err == nil {
		return cookieName + "-" + port
	}
	return cookieName
}

func cookie(r *http.Request, value string, age int) *http.Cookie {
	secure := r.TLS != nil || r.Header.Get("X-Forwarded-Proto") == "https" // a proxy may terminate TLS
	return &http.Cookie{Name: cookieOf(r), Value: value, MaxAge: age, HttpOnly: true, Secure: secure, SameSite: http.SameSiteLaxMode}
}

// nonce returns a stateless challenge: a timestamp, followed by an HMAC that proves that this
// server issued it.
func (s *sessions) nonce(now time.Time) string {
	b := binary.BigEndian.AppendUint64(nil, uint64(now.UnixNano())) //nolint:gosec // after 1970
	return base64.RawURLEncoding.EncodeToString(append(b, s.proof(b)...))
}

func (s *sessions) issued(nonce string, now time.Time) bool {
	b, err := base64.RawURLEncoding.DecodeString(nonce)
	if err != nil || len(b) < 8 || !hmac.Equal(b[8:], s.proof(b[:8])) {
		return false
	}
	age := now.Sub(time.Unix(0, int64(binary.BigEndian.Uint64(b)))) //nolint:gosec // as above
	return age >= 0 && age < nonceTime
}

func (s *sessions) proof(b []byte) []byte {
	mac := hmac.New(sha256.New, s.key[:])
	mac.Write(b)
	return mac.Sum(nil)
}
