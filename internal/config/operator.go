package config

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"math"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/base/saved"
	"petiole/internal/nats/access/certs"
)

// Operator configures operator mode: the trusted operators, and where the JWTs of their accounts
// come from. In this mode the configuration defines no users.
type Operator struct {
	Claims      []*jwt.OperatorClaims // the operator JWTs from the key `operator`
	TrustedKeys []string              // trusted_keys: public keys of operators, instead of their JWTs
	Sentinel    string                // default_sentinel: the user JWT for clients that present none
	Pinned      []string              // resolver_pinned_accounts, plus the system account; empty: all accounts are allowed
	Preload     map[string]string     // resolver_preload: JWTs by account
	Resolver    *Resolver             // nil only while the file is read
	TLS         *TLS                  // resolver_tls: for requests to an account server; nil: the defaults
}

// Resolver configures where account JWTs come from.
type Resolver struct {
	Kind ResolverKind
	URL  string // for ResolverURL
	Dir  string // for ResolverFull and ResolverCache

	AllowDelete, HardDelete bool          // allow_delete, hard_delete
	Limit                   int           // maximum number of accounts; 0: no limit
	Interval                time.Duration // time between synchronizations with peers; 0: the default
	TTL                     time.Duration // ttl of cached JWTs; 0: no expiry
	Timeout                 time.Duration // timeout of a lookup; 0: the default
}

// ResolverKind is the type of an account resolver.
type ResolverKind string

// The types of resolver.
const (
	ResolverMemory ResolverKind = "MEMORY" // the JWTs come from resolver_preload
	ResolverURL    ResolverKind = "URL"    // an account server, over HTTP
	ResolverFull   ResolverKind = "FULL"   // a directory with all accounts
	ResolverCache  ResolverKind = "CACHE"  // a directory with the accounts in use; others are fetched on demand
)

// compatibleVersion is the newest nats-server version that an operator's JWT may require.
var compatibleVersion = [3]int{2, 15, 4}

// operator returns c.Operator, and creates it if necessary.
func (c *Config) operator() *Operator {
	if c.Operator == nil {
		c.Operator = &Operator{}
	}
	return c.Operator
}

// operatorKeys are the top-level keys of operator mode.
func operatorKeys(c *Config) []key {
	const accountKey = "the public key of an account (A...)"
	return []key{
		{names: []string{"operator", "operators", "root", "roots", "root_operator", "root_operators"}, accepts: "a file with the JWT of an operator, that JWT, or a list of them", set: func(d *decoder, v value, accepts string) {
			d.list(v, func(item value) {
				if o := d.operatorClaims(item, accepts); o != nil {
					c.operator().Claims = append(c.operator().Claims, o)
				}
			})
		}},
		{names: []string{"trusted_keys", "trusted"}, accepts: "the public key of an operator (O...), or a list of them", set: func(d *decoder, v value, accepts string) {
			stringsKey(&c.operator().TrustedKeys, nkeys.IsValidPublicOperatorKey)(d, v, accepts)
			d.refuseMLDSA(v, c.operator().TrustedKeys...)
		}},
		{names: []string{"resolver", "account_resolver", "accounts_resolver"}, accepts: `MEMORY, URL("http://..."), or a block { type: full or cache, dir }`, set: c.resolver},
		{names: []string{"resolver_preload"}, accepts: "a block { ACCOUNT: JWT, ... }", set: c.preload},
		{names: []string{"resolver_pinned_accounts"}, accepts: accountKey + ", or a list of them", set: func(d *decoder, v value, accepts string) {
			restricting(stringsKey(&c.operator().Pinned, nkeys.IsValidPublicAccountKey), "admits every account")(d, v, accepts)
		}},
		{names: []string{"resolver_tls"}, accepts: "a block { ca_file, cert_file, key_file }", set: func(d *decoder, v value, _ string) {
			c.operator().TLS = d.clientTLS(v)
		}},
		{names: []string{"default_sentinel"}, accepts: "the JWT of a user, which has to be a bearer token", hidden: true, set: func(d *decoder, v value, accepts string) {
			text, _ := v.raw.(string)
			u, err := jwt.DecodeUserClaims(text)
			if err != nil || !u.BearerToken && (u.IssuerAccount == "" || !u.HasEmptyPermissions()) { // a JWT without the bearer flag is accepted if a scoped signing key may have signed it, because the key's scope may set that flag
				d.wrong(v, accepts)
				return
			}
			c.operator().Sentinel = text
		}},
	}
}

// operatorClaims decodes an operator's JWT. The value is either the JWT itself or the name of a
// file that holds it.
func (d *decoder) operatorClaims(v value, accepts string) *jwt.OperatorClaims {
	text, ok := v.raw.(string)
	if !ok || text == "" {
		d.wrong(v, accepts)
		return nil
	}
	from := "the text"
	if !strings.HasPrefix(text, "eyJ") {
		data, err := os.ReadFile(text)
		if err != nil {
			d.fail(v, fmt.Sprintf("cannot read %s: %v", text, cause(err)), accepts, "check the name and who may read it")
			return nil
		}
		from, text = text, string(saved.Text(data))
	}
	var o *jwt.OperatorClaims
	token, err := jwt.ParseDecoratedJWT([]byte(text))
	if err == nil {
		o, err = jwt.DecodeOperatorClaims(token)
	}
	if err != nil {
		d.fail(v, fmt.Sprintf("%s is not the JWT of an operator: %v", from, err), accepts, "`nsc describe operator --raw` writes it")
		return nil
	}
	d.refuseMLDSA(v, o.Subject)
	return o
}

// refuseMLDSA fails if one of an operator's keys has that algorithm, which nsc chooses by default.
func (d *decoder) refuseMLDSA(v value, keys ...string) {
	if slices.ContainsFunc(keys, func(key string) bool { return nkeys.Algorithm(key).IsPostQuantum() }) {
		d.fail(v, "the operator has an ML-DSA key, and JWTs must use Ed25519", "", "make one with `nsc add operator --alg ed25519`")
	}
}

// clientTLS decodes the TLS settings for an outgoing connection.
func (d *decoder) clientTLS(v value) *TLS {
	t := &TLS{dials: true, Config: &tls.Config{MinVersion: tls.VersionTLS12}}
	before := len(d.problems)
	d.block(v, []key{
		{names: []string{"ca_file"}, accepts: "a PEM file", set: nonEmpty(&t.CAFile)},
		{names: []string{"cert_file"}, accepts: "a PEM file", set: nonEmpty(&t.CertFile)},
		{names: []string{"key_file"}, accepts: "a PEM file", set: nonEmpty(&t.KeyFile)},
	})
	cert, key, ca := d.readable(v, "cert_file", t.CertFile), d.readable(v, "key_file", t.KeyFile), d.readable(v, "ca_file", t.CAFile)
	if len(d.problems) > before {
		return nil
	}
	if cert != nil || key != nil {
		pair, err := tls.X509KeyPair(cert, key)
		if err != nil {
			d.fail(v, fmt.Sprintf("cert_file and key_file are not a matching certificate and key: %v", err), "two PEM files", "check that they belong together")
			return nil
		}
		t.Config.Certificates = []tls.Certificate{pair}
	}
	if ca != nil {
		t.Config.RootCAs = x509.NewCertPool()
		if !t.Config.RootCAs.AppendCertsFromPEM(ca) {
			d.fail(v, t.CAFile+" holds no certificate", "a PEM file", "")
			return nil
		}
	}
	t.Authorities = certs.InPEM(ca)
	t.Digest = sha256.Sum256(ca) // a renewed certificate needs no reload
	return t
}

var (
	memoryWord = lazyregexp.New(`(?i)^\s*mem(ory)?\s*$`)
	urlWord    = lazyregexp.New(`(?i)^\s*url\(\s*"?([^\s"]+?)"?\s*\)\s*$`)
)

// resolver decodes the resolver key, which is MEMORY, a URL or a block.
func (c *Config) resolver(d *decoder, v value, accepts string) {
	o := c.operator()
	if text, ok := v.raw.(string); ok {
		at := urlWord().FindStringSubmatch(text)
		switch {
		case memoryWord().MatchString(text):
			o.Resolver = &Resolver{Kind: ResolverMemory}
		case at != nil && validAccountServer(at[1]):
			o.Resolver = &Resolver{Kind: ResolverURL, URL: at[1]}
		default:
			d.wrong(v, accepts)
		}
		return
	}
	r := &Resolver{}
	before := len(d.problems)
	if !d.block(v, []key{
		{names: []string{"type"}, accepts: "full, cache or memory", set: func(d *decoder, v value, accepts string) {
			word, _ := v.raw.(string)
			switch strings.ToUpper(word) {
			case "FULL":
				r.Kind = ResolverFull
			case "CACHE":
				r.Kind = ResolverCache
			case "MEM", "MEMORY":
				r.Kind = ResolverMemory
			default:
				d.wrong(v, accepts)
			}
		}},
		{names: []string{"dir"}, accepts: "a directory", set: nonEmpty(&r.Dir)},
		{names: []string{"allow_delete"}, accepts: "true or false", set: boolKey(&r.AllowDelete)},
		{names: []string{"hard_delete"}, accepts: "true or false", set: boolKey(&r.HardDelete)},
		{names: []string{"limit"}, accepts: "a number of accounts; 0 for no limit", set: intKey(&r.Limit, 0, math.MaxInt32)},
		{names: []string{"interval"}, accepts: `a duration such as "2m"`, set: durationKey(&r.Interval, 0)},
		{names: []string{"ttl"}, accepts: `a duration such as "1h"`, set: durationKey(&r.TTL, 0)},
		{names: []string{"timeout"}, accepts: `a duration such as "1.9s"`, set: durationKey(&r.Timeout, 0)},
	}) || len(d.problems) > before {
		return
	}
	cached := r.Kind == ResolverCache
	switch {
	case r.Kind == "":
		d.fail(v, "type is missing", "{ type: full or cache, dir }", "")
	case r.Kind != ResolverMemory && r.Dir == "":
		d.fail(v, "dir is missing", "{ type, dir }", "name the directory for the JWTs")
	case cached && (r.AllowDelete || r.HardDelete || r.Interval > 0):
		d.fail(v, "allow_delete, hard_delete and interval are for `type: full`", "", "remove them: a cache only holds copies")
	case !cached && r.TTL > 0:
		d.fail(v, "ttl is for `type: cache`", "", "remove it: this resolver keeps JWTs until they are deleted")
	case r.HardDelete && !r.AllowDelete:
		d.fail(v, "hard_delete without allow_delete", "", "add allow_delete, or remove it")
	}
	o.Resolver = r
}

func validAccountServer(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != ""
}

// preload decodes resolver_preload.
func (c *Config) preload(d *decoder, v value, accepts string) {
	blocks, ok := v.raw.(map[string]any)
	if !ok {
		d.wrong(v, accepts)
		return
	}
	o := c.operator()
	o.Preload = make(map[string]string, len(blocks))
	for _, name := range slices.Sorted(maps.Keys(blocks)) {
		if t, ok := blocks[name].(token); ok && t.IsUsedVariable() {
			continue
		}
		item := child(v, name, blocks[name])
		text, _ := item.raw.(string)
		a, err := jwt.DecodeAccountClaims(text)
		switch {
		case err != nil:
			d.fail(item, fmt.Sprintf("is not the JWT of an account: %v", err), "", "`nsc describe account --raw` writes it")
		case a.Subject != name:
			d.fail(item, "is the JWT of account "+a.Subject, "", "put it under that key")
		default:
			o.Preload[name] = text
		}
	}
}

// checkOperator validates operator mode, and refuses the settings that conflict with it.
func (d *decoder) checkOperator(c *Config, at func(string) value) {
	o := c.Operator
	single := func() *jwt.OperatorClaims {
		if len(o.Claims) == 1 {
			return o.Claims[0]
		}
		return &jwt.OperatorClaims{}
	}()
	where := at("operator")
	if len(o.Claims) == 0 {
		where = at("trusted_keys")
	}
	for _, not := range []struct {
		there       bool
		key, remedy string
	}{
		{len(c.Accounts) > 0, "accounts", "remove it: JWTs define the accounts; `nsc add account` makes one"},
		{c.Auth.NoAuthUser != "", "no_auth_user", "remove it, or let a `default_sentinel` stand for clients without a JWT"},
		{c.Auth.User != "" || c.Auth.Token != "" || c.Auth.Callout != nil || slices.ContainsFunc(c.Auth.Users, func(u User) bool { return u.Account == "" }), "authorization", "remove it: users log in with credentials files; `nsc add user` and `nsc generate creds` make one"},
	} {
		if not.there {
			d.fail(at(not.key), "cannot be combined with an operator, whose JWTs define all users", "", not.remedy)
		}
	}
	if len(o.Claims)+len(o.TrustedKeys) == 0 {
		for _, key := range []string{"resolver", "resolver_preload", "resolver_pinned_accounts", "resolver_tls", "default_sentinel"} {
			if _, set := d.where[key]; set {
				d.fail(at(key), "needs an operator, and none is configured", "", "add `operator: FILE`, or remove it")
			}
		}
		return
	}
	if len(o.Claims) > 0 && len(o.TrustedKeys) > 0 {
		d.fail(at("trusted_keys"), "cannot be combined with `operator`, whose JWT names its keys", "", "keep one of them")
	}
	if o.Resolver == nil && single.AccountServerURL != "" && validAccountServer(single.AccountServerURL) {
		o.Resolver = &Resolver{Kind: ResolverURL, URL: strings.TrimSuffix(single.AccountServerURL, "/") + "/accounts"}
	}
	if o.Resolver == nil {
		d.fail(where, "no resolver is configured for the JWTs of its accounts", "", "add `resolver`; `nsc generate config --nats-resolver` writes the settings")
		return
	}
	if o.Resolver.Kind == ResolverURL && len(o.Preload) > 0 {
		d.fail(at("resolver_preload"), "cannot be combined with a resolver that asks a URL", "", "remove it, or use another resolver")
	}
	if o.TLS != nil && o.Resolver.Kind != ResolverURL {
		d.fail(at("resolver_tls"), "is for a resolver that asks a URL", "", "remove it")
	}
	for _, claims := range o.Claims {
		if v, ok := assertedVersion(claims); !ok {
			d.fail(where, fmt.Sprintf("the operator asserts version %s of nats-server, and this server corresponds to %d.%d.%d", v, compatibleVersion[0], compatibleVersion[1], compatibleVersion[2]), "", "sign the operator with an older asserted version")
		}
	}
	d.operatorSystemAccount(c, at)
}

// assertedVersion returns the minimum server version that an operator requires, and whether this
// server meets it.
func assertedVersion(o *jwt.OperatorClaims) (string, bool) {
	major, minor, update, err := jwt.ParseServerVersion(o.AssertServerVersion)
	return o.AssertServerVersion, err == nil && slices.Compare([]int{major, minor, update}, compatibleVersion[:]) <= 0
}

// operatorSystemAccount determines the system account, which either the configuration or an
// operator's JWT may name.
func (d *decoder) operatorSystemAccount(c *Config, at func(string) value) {
	var named []string
	for _, o := range c.Operator.Claims {
		if o.SystemAccount != "" {
			named = append(named, o.SystemAccount)
		}
	}
	kind := c.Operator.Resolver.Kind
	switch name := c.SystemAccount; {
	case name == "" && len(named) > 0:
		c.SystemAccount = named[0]
	case name == "" && (kind == ResolverFull || kind == ResolverCache):
		d.fail(at("resolver"), "there is no system account, through which JWTs are pushed", "", "add `system_account`; `nsc add operator --sys` makes one")
	case name == "":
	case !nkeys.IsValidPublicAccountKey(name):
		d.fail(at("system_account"), cmp.Or(show(name), "it")+" is not the public key of an account", "a key that begins with A", "`nsc list keys --accounts` lists them")
	case len(named) > 0 && !slices.Contains(named, name):
		d.fail(at("system_account"), "the operator names another one, "+named[0], "", "remove it here")
	}
	if o := c.Operator; len(o.Pinned) > 0 && c.SystemAccount != "" && !slices.Contains(o.Pinned, c.SystemAccount) {
		o.Pinned = append(o.Pinned, c.SystemAccount)
	}
}
