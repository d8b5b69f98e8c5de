package monitor

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"petiole/internal/nats/access/resolver"
	"petiole/internal/nats/broker"
)

// Operator manages the accounts in operator mode.
type Operator interface {
	// Signs reports whether the public key is one that the operator signs with.
	Signs(key string) bool
	// Check returns an error if the claims are invalid or not signed by a trusted operator.
	Check(claims *jwt.AccountClaims) error
	// Serves reports whether the account is in use.
	Serves(account string) bool
	// Update applies the stored JWT of an account that is in use. If there is none, the account's
	// clients are disconnected.
	Update(account string) error
	// Current returns the JWT of an account in use, when it was applied, and whether all accounts
	// that it imports from are loaded. jwt is empty if the account is not loaded.
	Current(account string) (jwt string, since time.Time, complete bool)
}

// Claims holds what is needed to serve requests about account JWTs.
type Claims struct {
	Operator Operator
	// Save stores an account's JWT. It is nil if this server cannot store JWTs.
	Save func(jwt string) (changed bool, err error)
	// Dir stores the JWTs of all accounts or, if the field Cache is set, only of the accounts in
	// use. If Dir is nil, a pushed JWT updates only accounts in use.
	Dir   *resolver.Dir
	Cache bool
	// Holds, if set, reports whether this server stores a JWT of an account that is not in use. A
	// pushed JWT for such an account must then be saved and not ignored.
	Holds func(account string) bool
}

// claimsQueue is the number of requests about account JWTs that may wait while one is being served.
const claimsQueue = 64

// claimsRequest is a copy of a request about account JWTs. It is served on a separate goroutine and
// not on the requester's read loop, because it may disconnect an account's clients, including the
// requester.
type claimsRequest struct {
	subject     []string // the subject's tokens
	reply, data []byte
	serve       func(*Monitor, *claimsRequest)
}

// claimsAnswer is the response to an update or delete request.
type claimsAnswer struct {
	Server broker.ServerInfo `json:"server"`
	Data   *claimsStatus     `json:"data,omitempty"`
	Error  *claimsError      `json:"error,omitempty"`
}

type claimsStatus struct {
	Account string `json:"account,omitempty"`
	Code    int    `json:"code"` // as in HTTP
	Message string `json:"message"`
}

type claimsError struct {
	Account     string `json:"account,omitempty"`
	Code        int    `json:"code"`
	Description string `json:"description"`
}

// requests returns the handlers, by subject.
func (c *Claims) requests() map[string]func(*Monitor, *claimsRequest) {
	served := map[string]func(*Monitor, *claimsRequest){
		"$SYS.REQ.ACCOUNT.*.CLAIMS.UPDATE": (*Monitor).updateClaims,
		"$SYS.ACCOUNT.*.CLAIMS.UPDATE":     (*Monitor).updateClaims, // used by older tools
	}
	if c.Dir != nil {
		served["$SYS.REQ.CLAIMS.UPDATE"] = (*Monitor).updateClaims
		served["$SYS.REQ.CLAIMS.LIST"] = (*Monitor).listClaims
		served["$SYS.REQ.CLAIMS.DELETE"] = (*Monitor).deleteClaims
	}
	if c.Dir != nil && !c.Cache { // a caching resolver must not answer the following requests, because requesters would take its JWTs for the complete set
		served["$SYS.REQ.CLAIMS.PACK"] = (*Monitor).packClaims
		served["$SYS.REQ.ACCOUNT.*.CLAIMS.LOOKUP"] = (*Monitor).lookUpClaims
	}
	return served
}

// enqueue returns a handler that queues requests for serveClaims.
func (m *Monitor) enqueue(serve func(*Monitor, *claimsRequest)) broker.Handler {
	return func(msg *broker.Msg) {
		select {
		case m.claims <- &claimsRequest{strings.Split(string(msg.Subject), "."), bytes.Clone(msg.Reply), bytes.Clone(msg.Data), serve}:
		case <-m.stop:
		}
	}
}

// serveClaims serves requests in order, so the last JWT pushed for an account wins.
func (m *Monitor) serveClaims() {
	for {
		select {
		case r := <-m.claims:
			r.serve(m, r)
		case <-m.stop:
			return
		}
	}
}

// account returns the account that the subject names; empty if it names none.
func (r *claimsRequest) account() string {
	if i := slices.Index(r.subject, "ACCOUNT"); i > 0 {
		return r.subject[i+1]
	}
	return ""
}

// send responds with a document, if the request has a reply subject.
func (m *Monitor) send(r *claimsRequest, doc any) {
	text, err := json.Marshal(doc)
	if err != nil {
		m.o.Log.Error("request not answered", "subject", strings.Join(r.subject, "."), "err", err)
		return
	}
	if len(r.reply) > 0 {
		m.acc.PublishBytes(r.reply, nil, nil, text)
	}
}

// report logs the result of a request and responds with it.
func (m *Monitor) report(r *claimsRequest, account, message string, err error) {
	doc := claimsAnswer{Server: m.o.Broker.Describe()}
	if err != nil {
		m.o.Log.Error("a request about accounts has failed", "result", message, "account", account, "err", err)
		doc.Error = &claimsError{account, http.StatusInternalServerError, message + " - " + err.Error()}
	} else {
		m.o.Log.Info("a request about accounts is done", "result", message, "account", account)
		doc.Data = &claimsStatus{account, http.StatusOK, message}
	}
	m.send(r, &doc)
}

// updateClaims stores and applies a pushed account JWT.
func (m *Monitor) updateClaims(r *claimsRequest) {
	c, what, invalid := m.o.Claims, "jwt update", "jwt validation failed"
	if c.Cache {
		what, invalid = "jwt update cache", "jwt update cache validation failed"
	}
	account := r.account()
	claims, err := jwt.DecodeAccountClaims(strings.TrimSpace(string(r.data)))
	switch {
	case err != nil:
		if account == "" || c.Dir != nil && !c.Cache {
			account = "n/a"
		}
		m.report(r, account, what+" resulted in error", err)
		return
	case account != "" && account != claims.Subject:
		m.report(r, account, what+" resulted in error", errors.New("subject does not match jwt content"))
		return
	}
	account = claims.Subject
	if err := c.Operator.Check(claims); err != nil {
		m.report(r, account, what+" resulted in error", err)
		return
	}
	if (c.Cache || c.Dir == nil) && !c.Operator.Serves(account) && (c.Holds == nil || !c.Holds(account)) {
		m.report(r, account, what+" skipped", nil)
		return
	}
	var found jwt.ValidationResults
	claims.Validate(&found)
	if found.IsBlocking(false) {
		m.report(r, account, invalid, fmt.Errorf("validation errors: %v", found.Errors()))
		return
	}
	if c.Save != nil {
		_, err = c.Save(string(r.data))
	}
	if err == nil {
		err = c.Operator.Update(account)
	}
	if err != nil {
		m.report(r, account, what+" resulted in error", err)
		return
	}
	m.report(r, account, strings.Replace(what, "update", "updated", 1), nil)
}

// listClaims responds with the keys of all stored accounts.
func (m *Monitor) listClaims(r *claimsRequest) {
	keys := []string{}
	if err := m.o.Claims.Dir.Each(func(key, _ string) bool {
		keys = append(keys, key)
		return true
	}); err != nil {
		m.report(r, "", "list accounts request failed", err)
		return
	}
	m.send(r, &response{Server: m.o.Broker.Describe(), Data: keys})
}

// lookUpClaims sends an account's JWT, or nothing if there is none.
func (m *Monitor) lookUpClaims(r *claimsRequest) {
	text, err := m.o.Claims.Dir.Fetch(context.Background(), r.account())
	if err != nil && !errors.Is(err, resolver.ErrUnknown) {
		m.o.Log.Error("account not looked up", "account", r.account(), "err", err)
	}
	if len(r.reply) > 0 {
		m.acc.PublishBytes(r.reply, nil, nil, []byte(text))
	}
}

// packClaims sends all stored JWTs with their account keys, unless the hash in the request shows
// that the requester already has the same set. An empty message ends the list. It sends in the
// background, so a slow requester does not block other requests.
func (m *Monitor) packClaims(r *claimsRequest) {
	if len(r.reply) > 0 {
		go m.pack(r)
	}
}

func (m *Monitor) pack(r *claimsRequest) {
	dir, p := m.o.Claims.Dir, m.acc.NewPublisher()
	if sum, err := dir.Hash(); err != nil || !bytes.Equal(r.data, sum[:]) {
		if err := dir.Each(func(key, text string) bool {
			p.PublishBytes(r.reply, nil, nil, []byte(key+"|"+text))
			p.Flush()
			return p.Await(r.reply, m.stop)
		}); err != nil {
			m.o.Log.Error("accounts not sent", "err", err) // return without the empty message that ends the list, so that the requester does not take the list for complete
			return
		}
	}
	p.PublishBytes(r.reply, nil, nil, nil)
	p.Flush()
}

// deleteClaims deletes the accounts listed in a request that the operator has signed.
func (m *Monitor) deleteClaims(r *claimsRequest) {
	by, list, err := m.deletion(string(r.data))
	if err != nil {
		m.report(r, "", fmt.Sprintf("delete accounts request by %s failed", by), err)
		return
	}
	var errs []error
	for _, account := range list {
		err := m.o.Claims.Dir.Delete(account)
		if err == nil {
			err = m.o.Claims.Operator.Update(account)
		}
		if err != nil {
			errs = append(errs, err)
		}
	}
	message := fmt.Sprintf("deleted %d accounts", len(list)-len(errs))
	if len(errs) > 0 {
		message += fmt.Sprintf(", failed for %d", len(errs))
	}
	m.report(r, "", message, errors.Join(errs...))
}

// deletion validates a delete request, and returns its signer and the accounts.
func (m *Monitor) deletion(text string) (by string, list []string, err error) {
	req, err := jwt.DecodeGeneric(text)
	if err != nil {
		return "", nil, err
	}
	named, ok := req.Data["accounts"].([]any)
	switch {
	case !m.o.Claims.Dir.Deletable():
		return req.Subject, nil, resolver.ErrNoDelete
	case req.Subject != req.Issuer:
		return req.Subject, nil, errors.New("not self signed")
	case !m.o.Claims.Operator.Signs(req.Issuer):
		return req.Subject, nil, errors.New("not trusted")
	case !ok:
		return req.Subject, nil, errors.New("malformed request")
	}
	for _, v := range named {
		account, _ := v.(string)
		switch {
		case !nkeys.IsValidPublicAccountKey(account):
			return req.Subject, nil, errors.New("malformed request")
		case account == m.o.Account:
			return req.Subject, nil, errors.New("not allowed to delete system account")
		}
		list = append(list, account)
	}
	return req.Subject, list, nil
}
