package monitor

import (
	"cmp"
	"errors"
	"strings"
	"time"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// accountConnz lists the connections of an account.
func (d *Documents) accountConnz(account string, opts []byte) (any, error) {
	return d.o.Broker.Connz(opts, account)
}

// accountz lists the accounts, or describes one.
func (d *Documents) accountz(text []byte) (any, error) {
	opts, err := options[struct {
		Account string `json:"account"`
	}](text)
	if err != nil {
		return nil, err
	}
	doc := struct {
		ID       string       `json:"server_id"`
		Now      time.Time    `json:"now"`
		System   string       `json:"system_account"`
		Accounts []string     `json:"accounts,omitempty"`
		Detail   *accountInfo `json:"account_detail,omitempty"`
	}{ID: d.o.Broker.ID(), Now: time.Now().UTC(), System: d.system()}
	if opts.Account == "" {
		doc.Accounts = d.o.Broker.Accounts()
		return &doc, nil
	}
	doc.Detail, err = d.accountInfo(opts.Account)
	return &doc, err
}

// accountInfo describes an account's exports, imports and usage.
type accountInfo struct {
	Name          string                  `json:"account_name"`
	Updated       time.Time               `json:"update_time"`
	System        bool                    `json:"is_system,omitempty"`
	Expired       bool                    `json:"expired"`
	Complete      bool                    `json:"complete"`
	JetStream     bool                    `json:"jetstream_enabled"`
	Leafnodes     int                     `json:"leafnode_connections"`
	Clients       int                     `json:"client_connections"`
	Subscriptions int                     `json:"subscriptions"`
	Mappings      map[string][]mappedInfo `json:"mappings,omitempty"`
	Exports       []exportInfo            `json:"exports,omitempty"`
	Imports       []importInfo            `json:"imports,omitempty"`
	*claimsInfo
	NameTag string `json:"name_tag,omitempty"`
}

// claimsInfo holds the contents of an account's JWT.
type claimsInfo struct {
	JWT      string               `json:"jwt"`
	Issuer   string               `json:"issuer_key"`
	Tags     []string             `json:"tags,omitempty"`
	Claims   *jwt.AccountClaims   `json:"decoded_jwt"`
	Problems []claimsProblem      `json:"validation_result_jwt,omitempty"`
	Revoked  map[string]time.Time `json:"revoked_user,omitempty"`
}

type claimsProblem struct {
	Description string `json:"description"`
	Blocking    bool   `json:"blocking"`
	Time        bool   `json:"time_check"` // the problem depends on the current time
}

type mappedInfo struct {
	Subject string `json:"subject"`
	Weight  int    `json:"weight"`
}

type exportInfo struct {
	Subject  string   `json:"subject"`
	Type     string   `json:"type"` // "stream" or "service"
	Position int      `json:"account_token_position,omitempty"`
	Answers  string   `json:"response_type,omitempty"`
	Accounts []string `json:"approved_accounts,omitempty"`
	// Private exports need an activation token. Revoked lists the accounts whose tokens are
	// revoked.
	Private bool                 `json:"token_req,omitempty"`
	Revoked map[string]time.Time `json:"revoked_activations,omitempty"`
}

type importInfo struct {
	Subject  string `json:"subject"`
	Account  string `json:"account"`
	To       string `json:"to,omitempty"` // set only for services, to the same subject as the field Local
	Local    string `json:"local_subject"`
	Type     string `json:"type"`
	Invalid  bool   `json:"invalid"`
	Share    bool   `json:"share"`
	Tracking bool   `json:"tracking"`
}

// answerNames holds nats-server's names of the response types.
var answerNames = map[accounts.ResponseType]string{accounts.Single: "Singleton", accounts.Stream: "Streamed", accounts.Chunked: "Chunked"}

// kindOf returns the JSON name of the kind of an export or import.
func kindOf(service bool) string {
	if service {
		return "service"
	}
	return "stream"
}

func (d *Documents) accountInfo(name string) (*accountInfo, error) {
	a, set := d.o.Broker.Lookup(name)
	if a == nil {
		return nil, errors.New("Account " + name + " does not exist") // nats-server's text
	}
	st := d.stat(a)
	doc := &accountInfo{
		Name: name, Updated: d.o.Broker.Settings().Loaded.UTC(), System: name == d.system(), Complete: true,
		JetStream: d.o.Engine != nil && d.o.Engine.Serves(name),
		Clients:   st.Conns, Leafnodes: st.Leafnodes, Subscriptions: st.Subscriptions, Mappings: mappingsInfo(set.Mappings), NameTag: a.Label(),
	}
	for _, e := range set.Exports {
		info := exportInfo{Subject: e.Subject, Type: kindOf(e.Service), Position: e.Position, Accounts: e.Accounts}
		if e.Service {
			info.Answers = answerNames[e.Answers]
		}
		doc.Exports = append(doc.Exports, info)
	}
	for _, im := range set.Imports {
		info := importInfo{Subject: im.Subject, Account: im.Account, Local: cmp.Or(im.To, im.Subject), Type: kindOf(im.Service), Share: im.Share}
		if im.Service {
			info.To = info.Local
		}
		doc.Imports = append(doc.Imports, info)
	}
	if d.o.Claims != nil {
		if token, since, complete := d.o.Claims.Operator.Current(name); token != "" {
			doc.Updated, doc.Complete = since.UTC(), complete
			doc.describe(token)
		}
	}
	return doc, nil
}

// describe adds the contents of the account's JWT.
func (doc *accountInfo) describe(token string) {
	c, err := jwt.DecodeAccountClaims(token)
	if err != nil {
		return // cannot happen: the same JWT has been decoded successfully before
	}
	doc.Expired = c.Expires > 0 && c.Expires <= time.Now().Unix()
	info := &claimsInfo{JWT: token, Issuer: c.Issuer, Tags: c.Tags, Claims: c, Revoked: revocations(c.Revocations)}
	var found jwt.ValidationResults
	c.Validate(&found)
	for _, p := range found.Issues {
		info.Problems = append(info.Problems, claimsProblem{p.Description, p.Blocking, p.TimeCheck})
	}
	doc.claimsInfo = info
	for i := range doc.Exports {
		e := &doc.Exports[i]
		for _, said := range c.Exports {
			if string(said.Subject) == e.Subject && kindOf(said.IsService()) == e.Type {
				e.Private, e.Revoked = said.TokenReq, revocations(said.Revocations)
			}
		}
	}
}

// revocations maps each revoked public key to a time. JWTs for that key are revoked if they were
// issued up to that time.
func revocations(list jwt.RevocationList) map[string]time.Time {
	if len(list) == 0 {
		return nil
	}
	all := make(map[string]time.Time, len(list))
	for key, until := range list {
		all[key] = time.Unix(until, 0)
	}
	return all
}

func mappingsInfo(list []transform.Mapping) map[string][]mappedInfo {
	if len(list) == 0 {
		return nil
	}
	all := make(map[string][]mappedInfo, len(list))
	for _, mapping := range list {
		for _, to := range mapping.Destinations {
			all[mapping.Source] = append(all[mapping.Source], mappedInfo{to.Subject, to.Weight})
		}
	}
	return all
}

// accountStatz returns the counters of one account. If the account token of the request's subject
// is PING, it covers the accounts that the request's options name, or else all. It omits accounts
// without connections unless include_unused is set.
func (d *Documents) accountStatz(account string, text []byte) (any, error) {
	opts, err := options[struct {
		Accounts []string `json:"accounts"`
		Unused   bool     `json:"include_unused"`
	}](text)
	if err != nil {
		return nil, err
	}
	names := opts.Accounts
	switch {
	case account != "PING":
		names = []string{account}
	case len(names) == 0:
		names = d.o.Broker.Accounts()
	}
	doc := struct {
		ID       string               `json:"server_id"`
		Now      time.Time            `json:"now"`
		Accounts []broker.AccountStat `json:"account_statz"`
	}{d.o.Broker.ID(), time.Now().UTC(), []broker.AccountStat{}}
	for _, name := range names {
		if a, _ := d.o.Broker.Lookup(name); a != nil {
			if st := d.stat(a); st.TotalConns > 0 || opts.Unused {
				doc.Accounts = append(doc.Accounts, st)
			}
		}
	}
	if len(doc.Accounts) == 0 && !opts.Unused {
		return &doc, errSilent
	}
	return &doc, nil
}

// connsRequest responds with an account's connection count, unless that is zero.
func (m *Monitor) connsRequest(msg *broker.Msg) {
	name := strings.Split(string(msg.Subject), ".")[3]
	opts, err := options[struct {
		Account string `json:"acc"`
	}](msg.Data)
	a, _ := m.o.Broker.Lookup(name)
	if err != nil || opts.Account != "" && opts.Account != name || a == nil {
		return
	}
	if st := m.stat(a); st.TotalConns > 0 {
		m.respond(msg, m.connsEvent(st))
	}
}

// maxSubsz is the default limit of SUBSZ.
const maxSubsz = 1024

// subsz counts the subscriptions of an account, or of all accounts, and lists those of clients. The
// server's own subscriptions are counted but not listed.
func (d *Documents) subsz(account string, text []byte) (any, error) {
	opts, err := options[struct {
		Offset  int    `json:"offset"`
		Limit   int    `json:"limit"`
		List    bool   `json:"subscriptions"`
		Account string `json:"account"`
		Test    string `json:"test"`
	}](text)
	if err != nil {
		return nil, err
	}
	if opts.Test != "" && !subject.ValidLiteral(opts.Test) {
		return nil, errors.New("invalid test subject, must be valid publish subject: " + opts.Test)
	}
	if account != "" {
		opts.Account, opts.List = account, true
	}
	doc := struct {
		ID     string           `json:"server_id"`
		Now    time.Time        `json:"now"`
		Num    int              `json:"num_subscriptions"`
		Total  int              `json:"total"`
		Offset int              `json:"offset"`
		Limit  int              `json:"limit"`
		Subs   []broker.SubInfo `json:"subscriptions_list,omitempty"`
	}{ID: d.o.Broker.ID(), Now: time.Now().UTC(), Offset: max(opts.Offset, 0), Limit: opts.Limit}
	if doc.Limit <= 0 {
		doc.Limit = maxSubsz
	}
	for _, name := range d.o.Broker.Accounts() {
		if a, _ := d.o.Broker.Lookup(name); a != nil && (opts.Account == "" || opts.Account == name) {
			doc.Num += a.Stat().Subscriptions
		}
	}
	if !opts.List {
		return &doc, nil
	}
	var list []broker.SubInfo
	for _, c := range d.o.Broker.Conns() {
		if opts.Account != "" && c.Account != opts.Account {
			continue
		}
		for _, sub := range c.Subs() {
			if opts.Test == "" || subject.Matches(sub.Subject, opts.Test) {
				sub.Account, sub.AccountTag = c.Account, d.label(c.Account)
				list = append(list, sub)
			}
		}
	}
	doc.Total = len(list)
	list = list[min(doc.Offset, len(list)):]
	doc.Subs = list[:min(doc.Limit, len(list))]
	return &doc, nil
}
