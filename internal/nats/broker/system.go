package broker

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
)

// The requests that nats-server answers for every account, not only for the system account. The
// responses have its format.
const (
	subjUserInfo      = "$SYS.REQ.USER.INFO"
	subjAccountConnz  = "$SYS.REQ.ACCOUNT.PING.CONNZ"
	subjAccountStatz  = "$SYS.REQ.ACCOUNT.PING.STATZ"
	subjServerConnz   = "$SYS.REQ.SERVER.PING.CONNZ"
	connzDefaultLimit = 1024
)

// AnswerSystem registers the handlers below $SYS.REQ that every client may use: USER.INFO,
// ACCOUNT.PING.CONNZ and STATZ, and SERVER.PING.CONNZ. As in nats-server, other requests have no
// responders outside the system account. Package monitor serves that account.
func (s *Server) AnswerSystem() { s.EachAccount((*Account).answerSystem) }

// answerSystem registers the account's handlers. They reveal nothing about other accounts.
func (a *Account) answerSystem() {
	sys := &system{a}
	_, _ = a.HandleLocal(subjUserInfo, Requests(func(m *Msg) {
		if m.Client.c == nil { // the requester is connected to another node, and only that node knows its details
			m.Decline()
			return
		}
		sys.respond(m, sys.userInfo)
	}))
	for subj, answer := range map[string]func(*Msg) (any, *systemError){
		subjAccountConnz: sys.connz,
		subjServerConnz:  sys.connz,
		subjAccountStatz: sys.statz,
	} {
		_, _ = a.Handle(subj, Requests(func(m *Msg) { sys.respond(m, answer) })) // cannot fail: the subjects are valid constants
	}
}

// system answers requests about an account.
type system struct{ acc *Account }

// systemError is the error in a response.
type systemError struct {
	Code        int    `json:"code"` // as in HTTP
	Description string `json:"description,omitempty"`
}

// ServerInfo identifies the server in a response or event.
type ServerInfo struct {
	Name      string    `json:"name"`
	Host      string    `json:"host"`
	ID        string    `json:"id"`
	Cluster   string    `json:"cluster,omitempty"`
	Domain    string    `json:"domain,omitempty"`
	Version   string    `json:"ver"`
	Tags      []string  `json:"tags,omitempty"`
	JetStream bool      `json:"jetstream"`
	Flags     int       `json:"flags"` // bit flags of the server's capabilities; 1 means JetStream
	Seq       uint64    `json:"seq"`
	Time      time.Time `json:"time"`
}

// Describe returns the server's description for a response or event. Each call increments Seq.
func (s *Server) Describe() ServerInfo {
	set := s.set.Load()
	doc := ServerInfo{
		Name: s.Name(), Host: set.Host, ID: s.id(), Cluster: set.Cluster, Domain: set.Domain,
		Version: set.Version, Tags: set.Tags, JetStream: set.JetStream, Seq: s.documents.Add(1), Time: time.Now().UTC(),
	}
	if set.JetStream {
		doc.Flags = 1
	}
	return doc
}

// respond calls the function answer and sends its result to the reply subject of m, if m has one.
func (sys *system) respond(m *Msg, answer func(*Msg) (any, *systemError)) {
	if len(m.Reply) == 0 {
		return
	}
	if sys.acc.name == sys.acc.srv.set.Load().SystemAccount && string(m.Subject) != subjUserInfo {
		m.Decline()
		return
	}
	var doc struct {
		Server ServerInfo   `json:"server"`
		Data   any          `json:"data,omitempty"`
		Error  *systemError `json:"error,omitempty"`
	}
	doc.Data, doc.Error = answer(m)
	doc.Server = sys.acc.srv.Describe()
	text, err := json.Marshal(&doc)
	if err != nil {
		sys.acc.srv.log.Error("request not answered", "subject", string(m.Subject), "err", err)
		return
	}
	sys.acc.PublishBytes(m.Reply, nil, nil, text)
}

// options reads the options of a request, which may be empty.
func options(m *Msg, to any) *systemError {
	if len(bytes.TrimSpace(m.Data)) == 0 {
		return nil
	}
	if err := json.Unmarshal(m.Data, to); err != nil {
		return &systemError{Code: http.StatusBadRequest, Description: err.Error()}
	}
	return nil
}

type systemPermissions struct {
	Publish   SubjectPermission `json:"publish"`
	Subscribe SubjectPermission `json:"subscribe"`
	Responses *struct {
		Max int           `json:"max"`
		TTL time.Duration `json:"ttl"` // in nanoseconds
	} `json:"responses,omitempty"`
}

// userInfo returns the client's user, account and permissions.
func (sys *system) userInfo(m *Msg) (any, *systemError) {
	doc := struct {
		User        string             `json:"user"`
		Account     string             `json:"account"`
		AccountName string             `json:"account_name,omitempty"`
		UserName    string             `json:"user_name,omitempty"`
		Permissions *systemPermissions `json:"permissions,omitempty"`
		Expires     time.Duration      `json:"expires,omitempty"` // remaining time, in ns
	}{User: m.Client.User, Account: m.Client.Account, AccountName: sys.acc.Label()}
	if adm := m.Client.Admission; adm != nil {
		doc.UserName = adm.Label
		if !adm.Expires.IsZero() {
			doc.Expires = time.Until(adm.Expires).Truncate(time.Second)
		}
	}
	if p := m.Client.c.perms.Load(); p != nil {
		doc.Permissions = &systemPermissions{Publish: p.pub, Subscribe: p.sub}
		if r := p.responses; r != nil {
			doc.Permissions.Responses = &struct {
				Max int           `json:"max"`
				TTL time.Duration `json:"ttl"`
			}{cmp.Or(r.Max, 1), cmp.Or(r.Expires, 2*time.Minute)}
		}
	}
	return doc, nil
}

// statz returns the account's own counters. Like nats-server, it ignores the accounts that the
// request names.
func (sys *system) statz(m *Msg) (any, *systemError) {
	var opts struct {
		Accounts []string `json:"accounts"`
	}
	if err := options(m, &opts); err != nil {
		return nil, err
	}
	return struct {
		ID       string        `json:"server_id"`
		Now      time.Time     `json:"now"`
		Accounts []AccountStat `json:"account_statz"`
	}{sys.acc.srv.id(), time.Now().UTC(), []AccountStat{sys.acc.Stat()}}, nil
}

// connzOptions are the options of nats-server's CONNZ.
type connzOptions struct {
	Sort                string `json:"sort"`
	Auth                bool   `json:"auth"`
	Subscriptions       bool   `json:"subscriptions"`
	SubscriptionsDetail bool   `json:"subscriptions_detail"`
	Offset              int    `json:"offset"`
	Limit               int    `json:"limit"`
	CID                 uint64 `json:"cid"`
	MQTTClient          string `json:"mqtt_client"`
	State               int    `json:"state"` // 0: open, 1: closed, 2: all
	User                string `json:"user"`
	Account             string `json:"acc"`
	FilterSubject       string `json:"filter_subject"`
}

// connzConn is one connection in CONNZ.
type connzConn struct {
	CID          uint64    `json:"cid"`
	Kind         string    `json:"kind"`
	Type         string    `json:"type"`
	IP           string    `json:"ip"`
	Port         int       `json:"port"`
	Start        time.Time `json:"start"`
	LastActivity time.Time `json:"last_activity"`
	RTT          string    `json:"rtt,omitempty"`
	Uptime       string    `json:"uptime"`
	Idle         string    `json:"idle"`
	Pending      int64     `json:"pending_bytes"`
	InMsgs       uint64    `json:"in_msgs"`
	OutMsgs      uint64    `json:"out_msgs"`
	InBytes      uint64    `json:"in_bytes"`
	OutBytes     uint64    `json:"out_bytes"`
	NumSubs      int       `json:"subscriptions"`
	Name         string    `json:"name,omitempty"`
	Lang         string    `json:"lang,omitempty"`
	Version      string    `json:"version,omitempty"`
	TLSVersion   string    `json:"tls_version,omitempty"`
	TLSCipher    string    `json:"tls_cipher_suite,omitempty"`
	User         string    `json:"authorized_user,omitempty"`
	Account      string    `json:"account,omitempty"` // empty for GlobalAccount
	JWT          string    `json:"jwt,omitempty"`
	Issuer       string    `json:"issuer_key,omitempty"`
	AccountTag   string    `json:"name_tag,omitempty"`
	Tags         []string  `json:"tags,omitempty"`
	MQTTClient   string    `json:"mqtt_client,omitempty"`
	MQTTVersion  string    `json:"mqtt_version,omitempty"`
	ForwardedFor string    `json:"forwarded_for,omitempty"`
	Subs         []string  `json:"subscriptions_list,omitempty"`
	SubsDetail   []SubInfo `json:"subscriptions_list_detail,omitempty"`
}

// SubInfo is one subscription in CONNZ and SUBSZ.
type SubInfo struct {
	Account    string `json:"account,omitempty"` // set only in SUBSZ
	AccountTag string `json:"account_tag,omitempty"`
	Subject    string `json:"subject"`
	Queue      string `json:"qgroup,omitempty"`
	SID        string `json:"sid"`
	Msgs       int    `json:"msgs"`
	Max        int    `json:"max,omitempty"`
	CID        uint64 `json:"cid"`
}

// connzOrder holds the comparison function for each sort option of CONNZ. "cid" and "start" sort in
// ascending order, and all others in descending order.
var connzOrder = map[string]func(a, b *ConnInfo) int{
	"cid":        func(a, b *ConnInfo) int { return cmp.Compare(a.ID, b.ID) },
	"start":      func(a, b *ConnInfo) int { return cmp.Compare(a.ID, b.ID) },
	"subs":       func(a, b *ConnInfo) int { return cmp.Compare(b.Subscriptions, a.Subscriptions) },
	"pending":    func(a, b *ConnInfo) int { return cmp.Compare(b.Pending, a.Pending) },
	"msgs_to":    func(a, b *ConnInfo) int { return cmp.Compare(b.OutMsgs, a.OutMsgs) },
	"msgs_from":  func(a, b *ConnInfo) int { return cmp.Compare(b.InMsgs, a.InMsgs) },
	"bytes_to":   func(a, b *ConnInfo) int { return cmp.Compare(b.OutBytes, a.OutBytes) },
	"bytes_from": func(a, b *ConnInfo) int { return cmp.Compare(b.InBytes, a.InBytes) },
	"last":       func(a, b *ConnInfo) int { return b.LastActivity.Compare(a.LastActivity) },
	"idle":       func(a, b *ConnInfo) int { return a.LastActivity.Compare(b.LastActivity) },
	"uptime":     func(a, b *ConnInfo) int { return a.Start.Compare(b.Start) },
	"rtt":        func(a, b *ConnInfo) int { return cmp.Compare(b.RTT, a.RTT) },
}

// check validates the options and fills in defaults.
func (o *connzOptions) check() *systemError {
	bad := func(format string, args ...any) *systemError {
		return &systemError{Code: http.StatusInternalServerError, Description: fmt.Sprintf(format, args...)}
	}
	o.Sort = cmp.Or(o.Sort, "cid")
	switch closed := o.State != 0; {
	case o.Sort == "stop" && !closed, o.Sort == "reason" && !closed:
		return bad("sort by %s only valid on closed connections", o.Sort)
	case o.Sort != "stop" && o.Sort != "reason" && connzOrder[o.Sort] == nil:
		return bad("invalid sorting option: %s", o.Sort)
	case o.FilterSubject != "" && !subject.Valid(o.FilterSubject):
		return bad("invalid filter subject: %s", o.FilterSubject)
	}
	o.Offset = max(o.Offset, 0)
	if o.Limit <= 0 {
		o.Limit = connzDefaultLimit
	}
	if o.CID > 0 {
		o.Limit = 1
	}
	return nil
}

// connz lists the account's connections.
func (sys *system) connz(m *Msg) (any, *systemError) {
	var o connzOptions
	if err := options(m, &o); err != nil {
		return nil, err
	}
	if err := o.check(); err != nil {
		return nil, err
	}
	return sys.acc.srv.connz(&o, sys.acc.name), nil
}

// Connz returns the CONNZ document for an account, or for all accounts if account is empty. opts
// holds the request's options in JSON, or is empty.
func (s *Server) Connz(opts []byte, account string) (any, error) {
	var o connzOptions
	if len(opts) > 0 {
		if err := json.Unmarshal(opts, &o); err != nil {
			return nil, err
		}
	}
	if account != "" {
		o.Account = account
	}
	if o.FilterSubject != "" && o.FilterSubject != ">" && o.Account == "" {
		return nil, errors.New("filter by subject only valid with account filtering")
	}
	if err := o.check(); err != nil {
		return nil, errors.New(err.Description)
	}
	return s.connz(&o, o.Account), nil
}

// connz lists the connections of an account, or of all accounts. Closed connections are not
// remembered.
func (s *Server) connz(o *connzOptions, account string) any {
	var conns []ConnInfo
	if o.State != 1 {
		conns = slices.DeleteFunc(s.Conns(), func(c ConnInfo) bool {
			return account != "" && c.Account != account ||
				o.CID > 0 && c.ID != o.CID || o.User != "" && c.User != o.User || o.MQTTClient != "" && c.MQTTClient != o.MQTTClient ||
				o.Account != "" && c.Account != o.Account ||
				o.FilterSubject != "" && !slices.ContainsFunc(c.c.subscriptions(), func(s SubInfo) bool { return subject.Subset(o.FilterSubject, s.Subject) })
		})
	}
	if order := connzOrder[o.Sort]; order != nil {
		slices.SortStableFunc(conns, func(a, b ConnInfo) int { return order(&a, &b) })
	}
	now := time.Now()
	doc := struct {
		ID     string      `json:"server_id"`
		Now    time.Time   `json:"now"`
		Num    int         `json:"num_connections"`
		Total  int         `json:"total"`
		Offset int         `json:"offset"`
		Limit  int         `json:"limit"`
		Conns  []connzConn `json:"connections"`
	}{ID: s.id(), Now: now.UTC(), Total: len(conns), Offset: o.Offset, Limit: o.Limit, Conns: []connzConn{}}
	conns = conns[min(o.Offset, len(conns)):]
	for _, c := range conns[:min(o.Limit, len(conns))] {
		doc.Conns = append(doc.Conns, c.doc(o, now))
	}
	doc.Num = len(doc.Conns)
	return doc
}

// doc returns the connection's entry in the CONNZ document.
func (c *ConnInfo) doc(o *connzOptions, now time.Time) connzConn {
	doc := connzConn{
		CID: c.ID, Kind: "Client", Type: c.Type(), IP: c.IP, Port: c.Port, Start: c.Start.UTC(), LastActivity: c.LastActivity.UTC(),
		Uptime: FormatUptime(now.Sub(c.Start)), Idle: FormatUptime(now.Sub(c.LastActivity)), Pending: c.Pending,
		InMsgs: c.InMsgs, OutMsgs: c.OutMsgs, InBytes: c.InBytes, OutBytes: c.OutBytes, NumSubs: c.Subscriptions,
		Name: c.Name, Lang: c.Lang, Version: c.Version, TLSVersion: c.TLSVersion, TLSCipher: c.TLSCipher,
		MQTTClient: c.MQTTClient, MQTTVersion: c.MQTTVersion, ForwardedFor: c.ForwardedFor,
	}
	if c.RTT > 0 {
		doc.RTT = c.RTT.String()
	}
	if o.Auth {
		doc.User, doc.AccountTag = c.User, c.c.srv.account(c.Account).Label()
		if adm := c.Admission; adm != nil {
			doc.Issuer, doc.Tags = adm.Issuer, adm.Tags
			if !adm.Bearer {
				doc.JWT = adm.JWT
			}
		}
		if c.Account != GlobalAccount {
			doc.Account = c.Account
		}
	}
	switch {
	case o.SubscriptionsDetail:
		doc.SubsDetail = c.c.subscriptions()
	case o.Subscriptions:
		for _, s := range c.c.subscriptions() {
			doc.Subs = append(doc.Subs, s.Subject)
		}
	}
	return doc
}

// subscriptions lists the client's subscriptions, sorted by sid.
func (c *client) subscriptions() []SubInfo {
	cid := c.info.Load().ID
	c.mu.Lock()
	list := make([]SubInfo, 0, len(c.subs))
	subs := make([]*clientSub, 0, len(c.subs))
	for _, s := range c.subs {
		subs = append(subs, s)
	}
	c.mu.Unlock()
	c.out.mu.Lock()
	for _, s := range subs {
		list = append(list, SubInfo{Subject: s.subject, Queue: s.queue, SID: string(s.sid), Msgs: s.delivered, Max: s.max, CID: cid})
	}
	c.out.mu.Unlock()
	slices.SortFunc(list, func(a, b SubInfo) int {
		return cmp.Or(cmp.Compare(len(a.SID), len(b.SID)), strings.Compare(a.SID, b.SID))
	})
	return list
}

// FormatUptime formats a duration in whole seconds as nats-server does: "1d2h3m4s".
func FormatUptime(d time.Duration) string {
	s := int64(max(d, 0) / time.Second)
	parts := []struct {
		n    int64
		unit string
	}{{s / 86400, "d"}, {s / 3600 % 24, "h"}, {s / 60 % 60, "m"}, {s % 60, "s"}}
	for len(parts) > 1 && parts[0].n == 0 {
		parts = parts[1:]
	}
	var b strings.Builder
	for _, p := range parts {
		fmt.Fprintf(&b, "%d%s", p.n, p.unit)
	}
	return b.String()
}
