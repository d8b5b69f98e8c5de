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

	"petiole/internal/broker"
	"petiole/internal/resolver"
)

// Operator decides in operator mode which accounts there are.
type Operator interface {
	// Signs reports whether the operator signs with the key.
	Signs(key string) bool
	// Check says why there cannot be an account as claims say, or why nobody trusts them.
	Check(claims *jwt.AccountClaims) error
	// Serves reports whether the account is in use.
	Serves(account string) bool
	// Update has an account that is in use be what its JWT says from now on. Without one,
	// its clients have to leave.
	Update(account string) error
	// Current returns the JWT that an account in use has; since when, and whether all that it
	// imports from are there. Empty: it has none.
	Current(account string) (jwt string, since time.Time, complete bool)
}

// Claims is what requests about the JWTs of accounts are answered from.
type Claims struct {
	Operator Operator
	// Save keeps the JWT of an account; nil: it cannot be kept here.
	Save func(jwt string) (changed bool, err error)
	// Dir keeps all JWTs, or with Cache those of accounts that are in use; nil: there is
	// none, and only accounts in use are updated.
	Dir   *resolver.Dir
	Cache bool
	// Holds, if set, reports whether an unused account has a JWT here that a push must replace.
	Holds func(account string) bool
}

// claimsQueue is how many requests may wait while one is served.
const claimsQueue = 64

// claimsRequest is a copy of a request: an account's clients, the one that asks among them,
// may have to leave because of it.
type claimsRequest struct {
	subject     []string // its tokens
	reply, data []byte
	serve       func(*Monitor, *claimsRequest)
}

// claimsAnswer is the answer to requests that change something.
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

// requests returns what is served, by subject.
func (c *Claims) requests() map[string]func(*Monitor, *claimsRequest) {
	served := map[string]func(*Monitor, *claimsRequest){
		"$SYS.REQ.ACCOUNT.*.CLAIMS.UPDATE": (*Monitor).updateClaims,
		"$SYS.ACCOUNT.*.CLAIMS.UPDATE":     (*Monitor).updateClaims, // of older tools
	}
	if c.Dir != nil {
		served["$SYS.REQ.CLAIMS.UPDATE"] = (*Monitor).updateClaims
		served["$SYS.REQ.CLAIMS.LIST"] = (*Monitor).listClaims
		served["$SYS.REQ.CLAIMS.DELETE"] = (*Monitor).deleteClaims
	}
	if c.Dir != nil && !c.Cache { // others would take what is here for all there is
		served["$SYS.REQ.CLAIMS.PACK"] = (*Monitor).packClaims
		served["$SYS.REQ.ACCOUNT.*.CLAIMS.LOOKUP"] = (*Monitor).lookUpClaims
	}
	return served
}

// later has a request served in its turn, beside the read loop of the client that asks.
func (m *Monitor) later(serve func(*Monitor, *claimsRequest)) broker.Handler {
	return func(msg *broker.Msg) {
		select {
		case m.claims <- &claimsRequest{strings.Split(string(msg.Subject), "."), bytes.Clone(msg.Reply), bytes.Clone(msg.Data), serve}:
		case <-m.stop:
		}
	}
}

// serveClaims serves requests one after the other: of two JWTs of an account the one that
// came last counts.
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

// send answers a request with a document, if an answer is wanted.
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

// report answers a request that was to change something.
func (m *Monitor) report(r *claimsRequest, account, message string, err error) {
	doc := claimsAnswer{Server: m.o.Broker.Introduce()}
	if err != nil {
		m.o.Log.Error(message, "account", account, "err", err)
		doc.Error = &claimsError{account, http.StatusInternalServerError, message + " - " + err.Error()}
	} else {
		m.o.Log.Info(message, "account", account)
		doc.Data = &claimsStatus{account, http.StatusOK, message}
	}
	m.send(r, &doc)
}

// updateClaims takes the JWT of an account.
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
	if claims.Validate(&found); found.IsBlocking(false) {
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

// listClaims names the accounts that there are.
func (m *Monitor) listClaims(r *claimsRequest) {
	keys := []string{}
	if err := m.o.Claims.Dir.Each(func(key, _ string) bool {
		keys = append(keys, key)
		return true
	}); err != nil {
		m.report(r, "", "list accounts request failed", err)
		return
	}
	m.send(r, &response{Server: m.o.Broker.Introduce(), Data: keys})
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

// packClaims sends all JWTs, each with its account, unless who asks has the same already. An
// empty message is the end. Others need not wait until the one who asks has read them.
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
			m.o.Log.Error("accounts not sent", "err", err) // without an end nobody takes what there is for all
			return
		}
	}
	p.PublishBytes(r.reply, nil, nil, nil)
	p.Flush()
}

// deleteClaims removes the accounts that a request names, which the operator has signed.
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

// deletion reads a request to delete accounts: who has signed it, and which.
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
