package page

import (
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

	"petiole/internal/secret"
)

const (
	cookieName  = "petiole"
	idleTime    = 24 * time.Hour         // a login ends when nobody has looked for so long
	reviewTime  = time.Minute            // how long a login counts before it is looked at again
	refusalTime = 500 * time.Millisecond // no refusal comes sooner: time is not to tell what was wrong
	nonceTime   = 2 * time.Minute        // how long there is to sign one
	maxSessions = 1000
	maxLogin    = 64 << 10 // octets of a login
)

// sessions are those who have logged in.
type sessions struct {
	authorizer Login
	log        *slog.Logger
	key        [32]byte // signs nonces
	limiter    loginLimiter
	checks     chan struct{} // holds one for each login that is looked at: hashes cost time

	mu   sync.Mutex
	open map[[32]byte]*session // by hash of what the cookie holds
}

// session is one login.
type session struct {
	visitor *Visitor
	used    time.Time // guarded by sessions.mu

	mu       sync.Mutex // held while the login is looked at again
	reviewed time.Time
	ended    bool
}

func newSessions(rule Login, log *slog.Logger) *sessions {
	s := &sessions{authorizer: rule, log: log, checks: make(chan struct{}, 2), open: make(map[[32]byte]*session)}
	_, _ = rand.Read(s.key[:]) // never fails
	return s
}

// ways tells what to log in with, and what to sign.
func (s *sessions) ways(w http.ResponseWriter, _ *http.Request) {
	if s.authorizer == nil {
		writeJSON(w, http.StatusNotFound, map[string]string{"error": "nobody has to log in here"})
		return
	}
	writeJSON(w, http.StatusOK, struct {
		Ways
		Nonce string `json:"nonce"`
	}{s.authorizer.Ways(), s.nonce(time.Now())})
}

// login lets somebody in whose credentials are good.
func (s *sessions) login(w http.ResponseWriter, r *http.Request) {
	if s.authorizer == nil {
		writeJSON(w, http.StatusNotFound, map[string]string{"error": "nobody has to log in here"})
		return
	}
	var c Credentials
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxLogin)).Decode(&c); err != nil {
		writeJSON(w, http.StatusBadRequest, map[string]string{"error": "a login is a JSON document with user and password, or token: " + err.Error()})
		return
	}
	if v := s.authenticate(w, r, &c); v != nil {
		s.limiter.reset(c.IP)
		http.SetCookie(w, cookie(r, s.begin(v, time.Now()), 0))
		writeJSON(w, http.StatusOK, map[string]string{"user": v.Name})
	}
}

// authenticate checks credentials, at a limited rate for each address. If it refuses them,
// it answers the request and returns nil.
func (s *sessions) authenticate(w http.ResponseWriter, r *http.Request, c *Credentials) *Visitor {
	began := time.Now()
	c.IP, _, _ = net.SplitHostPort(r.RemoteAddr)
	v, wait, err := s.admit(r.Context(), c)
	if wait > 0 {
		seconds := int(wait/time.Second) + 1
		w.Header().Set("Retry-After", strconv.Itoa(seconds))
		writeJSON(w, http.StatusTooManyRequests, map[string]string{"error": "Too many attempts. Try again in " + strconv.Itoa(seconds) + " s."})
		return nil
	}
	if errors.Is(err, context.Canceled) && r.Context().Err() != nil {
		return nil // the client has left, perhaps uncounted: it must not fill the log
	}
	if err != nil {
		s.log.Warn("nobody let in to the page", "user", secret.Mask(c.User), "ip", c.IP, "reason", err)
		select {
		case <-time.After(time.Until(began.Add(refusalTime))):
		case <-r.Context().Done():
		}
		writeJSON(w, http.StatusForbidden, map[string]string{"error": refusal(err)})
		return nil
	}
	return v
}

// errNonce is also what a copied signature gets.
const errNonce = RefusalError("That took too long. Choose the file once more.")

// admit has the rule decide, about few at a time, or returns how long the address must wait.
// Only running and failed checks count as guesses: a monitor may send many requests at once.
func (s *sessions) admit(ctx context.Context, c *Credentials) (*Visitor, time.Duration, error) {
	select {
	case s.checks <- struct{}{}:
		defer func() { <-s.checks }()
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	}
	if wait := s.limiter.take(c.IP, time.Now()); wait > 0 {
		return nil, wait, nil
	}
	if c.Signature != "" && !s.issued(c.Nonce, time.Now()) {
		return nil, 0, errNonce
	}
	v, err := s.authorizer.Admit(ctx, c)
	if err == nil {
		s.limiter.refund(c.IP, time.Now())
	}
	return v, 0, err
}

// begin opens a session, and returns what its cookie holds.
func (s *sessions) begin(v *Visitor, now time.Time) string {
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
	s.open[sha256.Sum256([]byte(value))] = &session{visitor: v, used: now, reviewed: now}
	return value
}

// visitor returns who has logged in that sends the request.
func (s *sessions) visitor(r *http.Request) (name string, ok bool) {
	for _, c := range r.CookiesNamed(cookieOf(r)) {
		id := sha256.Sum256([]byte(c.Value))
		if o := s.find(id, time.Now()); o == nil {
			continue
		} else if o.stillValid(r.Context(), time.Now()) {
			return o.visitor.Name, true
		}
		s.end(id)
	}
	return "", false
}

// find returns a session that is in use.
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

// stillValid reports whether the login still counts: its user may have been removed.
func (o *session) stillValid(ctx context.Context, now time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.ended && now.Sub(o.reviewed) > reviewTime {
		o.ended = !o.visitor.Recheck(context.WithoutCancel(ctx)) // who leaves meanwhile is still let in
		o.reviewed = now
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

// cookieOf names the cookie. Browsers give those of a host to all of its ports, so that the
// port has to be part of it where two servers run on one machine.
func cookieOf(r *http.Request) string {
	if _, port, err := net.SplitHostPort(r.Host); err == nil {
		return cookieName + "-" + port
	}
	return cookieName
}

func cookie(r *http.Request, value string, age int) *http.Cookie {
	secure := r.TLS != nil || r.Header.Get("X-Forwarded-Proto") == "https" // a proxy may have the certificate
	return &http.Cookie{Name: cookieOf(r), Value: value, MaxAge: age, HttpOnly: true, Secure: secure, SameSite: http.SameSiteLaxMode}
}

// nonce returns something to sign that nobody has to remember: its time, and a proof that it
// is from here.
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
