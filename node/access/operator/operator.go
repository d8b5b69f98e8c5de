// Package operator interprets the account and user JWTs of operator mode. It decides which
// signatures are trusted, derives an account's exports, imports and limits, and turns a user JWT
// into an admission. It reads no clock and does no I/O.
package operator

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// Trust holds the operator keys that may sign accounts.
type Trust struct {
	// keys holds the operators' public keys. The value is true if the operator demands strict
	// signing key usage. An account signed by such a key must sign its users with one of its
	// signing keys, not with its identity key.
	keys map[string]bool
}

// NewTrust returns a Trust that accepts the keys of the given operators, and the additional
// operator keys in keys.
func NewTrust(operators []*jwt.OperatorClaims, keys []string) *Trust {
	t := &Trust{keys: make(map[string]bool)}
	for _, key := range keys {
		t.keys[key] = false
	}
	for _, o := range operators {
		if !o.StrictSigningKeyUsage {
			t.keys[o.Subject] = false
		}
		for _, key := range o.SigningKeys {
			t.keys[key] = t.keys[key] || o.StrictSigningKeyUsage
		}
	}
	return t
}

// Signs reports whether the public key is one that a trusted operator signs with.
func (t *Trust) Signs(key string) bool {
	_, known := t.keys[key]
	return known
}

// Check returns an error if the claims are invalid or not signed by a trusted key.
func (t *Trust) Check(c *jwt.AccountClaims) error {
	if !t.Signs(c.Issuer) {
		return fmt.Errorf("the JWT of account %s is signed by %s, which is not a trusted operator key", label(c.Subject, c.Name), c.Issuer)
	}
	if !nkeys.IsValidPublicAccountKey(c.Subject) {
		return fmt.Errorf("the JWT is about %q, which is not the public key of an account", c.Subject)
	}
	if err := valid(c); err != nil {
		return fmt.Errorf("the JWT of account %s is not valid: %w", label(c.Subject, c.Name), err)
	}
	return nil
}

// Current returns an error if the claims have expired or are not yet valid at now.
func Current(c *jwt.AccountClaims, now time.Time) error {
	return (&Account{Key: c.Subject, Name: c.Name, NotBefore: unixTime(c.NotBefore), Expires: unixTime(c.Expires)}).Current(now)
}

// Account is a decoded account JWT. It is immutable.
type Account struct {
	Key    string   // the public key that identifies the account
	Name   string   // display name
	Tags   []string // usually key:value
	Issuer string   // the key that signed the JWT
	Issued time.Time

	NotBefore, Expires time.Time // zero: no bound

	// JetStream holds the account's JetStream limits; nil if JetStream is disabled.
	JetStream *jetstream.AccountLimits
	// Callout configures the account's authorization service. It takes effect only if its AuthUsers
	// list is not empty.
	Callout jwt.ExternalAuthorization
	// Problems holds the errors of the parts of the JWT that were skipped.
	Problems []error

	maxConn, maxSubs, maxPayload int // 0 is no limit, and a negative value allows nothing
	maxEdges                     int // 0 is no limit, and a negative value allows no edges
	noBearer                     bool
	signers                      map[string]*jwt.UserScope // the keys that may sign users; a nil scope is unrestricted
	revoked                      jwt.RevocationList        // revoked users
	defaults                     *broker.Permissions       // the permissions of users that have none of their own
	badDefaults                  error                     // set if the default permissions are malformed; users without permissions of their own are then refused
	exports                      []export
	imports                      []imported
	mappings                     []transform.Mapping
	trace                        struct { // where and how often to trace messages; see broker.AccountOptions.TraceDest
		dest     string
		sampling int
	}
}

type export struct {
	accounts.Export
	revoked jwt.RevocationList // the revoked activation tokens, by importing account
}

type imported struct {
	accounts.Import
	activation *jwt.ActivationClaims // the import's activation token; nil if it has none
}

// Account decodes and checks an account JWT. It skips invalid parts and lists them in Problems. It
// does not check expiry.
func (t *Trust) Account(token string) (*Account, error) {
	c, err := jwt.DecodeAccountClaims(token)
	if err != nil {
		return nil, fmt.Errorf("the account's JWT can not be read: %w", err)
	}
	if err := t.Check(c); err != nil {
		return nil, err
	}
	strict := t.keys[c.Issuer]
	a := &Account{
		Key: c.Subject, Name: c.Name, Tags: c.Tags, Issuer: c.Issuer, Issued: unixTime(c.IssuedAt), NotBefore: unixTime(c.NotBefore), Expires: unixTime(c.Expires),
		Callout: c.Authorization, JetStream: streamLimits(&c.Limits),
		maxConn: limit(c.Limits.Conn), maxSubs: limit(c.Limits.Subs), maxPayload: limit(c.Limits.Payload), noBearer: c.Limits.DisallowBearer,
		signers: make(map[string]*jwt.UserScope, len(c.SigningKeys)+1), revoked: c.Revocations,
	}
	a.defaults, a.badDefaults = permissions(&c.DefaultPermissions)
	if a.badDefaults != nil {
		a.addProblem("default_permissions admit no user: %w", a.badDefaults)
	}
	a.maxEdges = limit(c.Limits.LeafNodeConn)
	if c.Trace != nil {
		a.trace.dest, a.trace.sampling = string(c.Trace.Destination), c.Trace.Sampling
	}
	for key, scope := range c.SigningKeys {
		s, isUsers := scope.(*jwt.UserScope)
		if scope != nil && !isUsers {
			a.addProblem("signing key %s has a scope that is not known", key)
			continue
		}
		a.signers[key] = s
	}
	if !strict {
		a.signers[a.Key] = nil
	}
	for _, e := range c.Exports {
		a.exports = append(a.exports, exportOf(e))
	}
	for _, im := range c.Imports {
		i, err := importOf(im)
		if err != nil {
			a.addProblem("import of %q from account %q: %w", im.Subject, im.Account, err)
			continue
		}
		a.imports = append(a.imports, i)
	}
	for source, to := range c.Mappings {
		m := transform.Mapping{Source: string(source)}
		for _, d := range to {
			m.Destinations = append(m.Destinations, transform.Destination{Subject: string(d.Subject), Weight: int(d.GetWeight()), Cluster: d.Cluster})
		}
		if err := m.Check(); err != nil {
			a.addProblem("mapping of %q: %w", source, err)
			continue
		}
		a.mappings = append(a.mappings, m)
	}
	slices.SortFunc(a.mappings, func(x, y transform.Mapping) int { return strings.Compare(x.Source, y.Source) })
	return a, nil
}

// Configured returns an Account for an account from the configuration file. signer is the only key
// that may sign its users. The permissions in defaults apply to users that have none of their own.
func Configured(name, signer string, defaults *broker.Permissions) *Account {
	return &Account{Key: name, signers: map[string]*jwt.UserScope{signer: nil}, defaults: defaults}
}

// EdgeLimits returns how many edges may be connected to the account, and the maximum size of their
// messages. For both, 0 is no limit and a negative value allows nothing.
func (a *Account) EdgeLimits() (edges, payload int) { return a.maxEdges, a.maxPayload }

// Signers lists the keys that may sign users of the account.
func (a *Account) Signers() []string { return slices.Collect(maps.Keys(a.signers)) }

func (a *Account) addProblem(format string, args ...any) {
	a.Problems = append(a.Problems, fmt.Errorf(format, args...))
}

// label formats an account's key and name for messages.
func label(key, name string) string {
	if name == "" {
		return key
	}
	return key + " (" + name + ")"
}

// String returns the account's key and display name.
func (a *Account) String() string { return label(a.Key, a.Name) }

// Current returns an error if the account has expired or is not yet valid at now.
func (a *Account) Current(now time.Time) error {
	switch {
	case !a.Expires.IsZero() && !now.Before(a.Expires):
		return fmt.Errorf("account %s has expired on %s; sign it again, and push it: %w", a, a.Expires.UTC().Format(time.RFC3339), broker.ErrAccountExpired)
	case now.Before(a.NotBefore):
		return fmt.Errorf("account %s is not valid before %s", a, a.NotBefore.UTC().Format(time.RFC3339))
	}
	return nil
}

// Exporters lists the accounts that this account imports from. When one of them changes, call
// [Account.View] again, because a public export may have become private.
func (a *Account) Exporters() []string {
	var keys []string
	for _, im := range a.imports {
		if !slices.Contains(keys, im.Account) {
			keys = append(keys, im.Account)
		}
	}
	return keys
}

// View holds the broker options that result from an account's JWT. They also depend on the accounts
// that it imports from, and on the time.
type View struct {
	broker.AccountOptions
	// Until is the next time at which an import's activation token expires or becomes valid, so
	// that the view must be recomputed. It is zero if that never happens.
	Until    time.Time
	Problems []error // the errors of the parts that were left out of the options
}

// View returns the account's broker options at the time now. lookup returns an exporting account,
// or nil if it is not loaded.
func (a *Account) View(lookup func(key string) *Account, now time.Time) *View {
	v := &View{
		Name: a.Key, Label: a.Name, Mappings: a.mappings,
		MaxConn: a.maxConn, MaxLeafs: a.maxEdges, MaxSubs: a.maxSubs, MaxPayload: a.maxPayload, TraceDest: a.trace.dest, TraceSampling: a.trace.sampling, Problems: slices.Clone(a.Problems),
	}
	for _, e := range a.exports {
		v.Exports = append(v.Exports, e.Export)
	}
	for i := range a.imports {
		im := &a.imports[i]
		from := lookup(im.Account)
		activated, end, err := from.grants(im, a.Key, now)
		if !end.IsZero() && (v.Until.IsZero() || end.Before(v.Until)) {
			v.Until = end
		}
		if err != nil {
			v.Problems = append(v.Problems, fmt.Errorf("import of %q from account %s: %w", im.Subject, im.Account, err))
			continue
		}
		granted := im.Import
		granted.Activated = activated
		v.Imports = append(v.Imports, granted)
	}
	return v
}

// grants checks the activation token with which another account imports from the exporting account
// a. It returns an error if that account exports the subject but the import is refused. The result
// until is the time at which the outcome will change, or zero if it never does.
//
// The broker checks the exports again, and allows a private export only to an import that is marked
// as activated. So if a new JWT adds a private export, no account can use it until this method has
// checked that account's token.
func (a *Account) grants(im *imported, importer string, now time.Time) (activated bool, until time.Time, err error) {
	if a == nil {
		return false, until, errors.New("that account is not loaded")
	}
	var covering []*export
	for i := range a.exports {
		e := &a.exports[i]
		if e.Service == im.Service && subject.Subset(im.Subject, e.Subject) && (e.Position == 0 || e.Names(importer, im.Subject)) {
			covering = append(covering, e)
		}
	}
	if len(covering) == 0 {
		return false, until, nil // no export covers the import; the broker reports that error
	}
	// Check the token even for a public export. If the export later becomes private, the import is
	// then already activated and loses no messages.
	until, err = a.activates(im, covering, now)
	if first := covering[0]; err != nil && (!first.Private || first.Position > 0) {
		return false, until, nil
	}
	return err == nil, until, err
}

// activates returns an error if the import's activation token is not valid for the given exports.
// The result until is the time at which the outcome will change.
func (a *Account) activates(im *imported, exports []*export, now time.Time) (until time.Time, err error) {
	act := im.activation
	if act == nil {
		return until, errors.New("it is private; add an activation token of that account")
	}
	_, signer := a.signers[act.Issuer]
	end := unixTime(act.Expires)
	switch {
	case act.IssuerAccount != "" && (act.IssuerAccount != a.Key || !signer):
		return until, fmt.Errorf("its activation token is signed by %s, which is not a signing key of that account", act.Issuer)
	case !subject.Subset(im.Subject, string(act.ImportSubject)): // check this here, because the JWT library accepts a token for a.* for an import of a.>
		return until, fmt.Errorf("its activation token is only for %q", act.ImportSubject)
	case !end.IsZero() && !now.Before(end):
		return until, fmt.Errorf("its activation token has expired on %s", end.UTC().Format(time.RFC3339))
	case now.Before(unixTime(act.NotBefore)):
		return unixTime(act.NotBefore), fmt.Errorf("its activation token is not valid before %s", unixTime(act.NotBefore).UTC().Format(time.RFC3339))
	case slices.ContainsFunc(exports, func(e *export) bool { return e.revoked.IsRevoked(act.Subject, unixTime(act.IssuedAt)) }):
		return until, errors.New("its activation token has been revoked")
	}
	return end, nil
}

func exportOf(e *jwt.Export) export {
	x := export{Private: e.TokenReq, revoked: e.Revocations}
	x.Subject, x.Service, x.Position, x.Threshold = string(e.Subject), e.IsService(), int(e.AccountTokenPosition), e.ResponseThreshold
	x.AllowTrace = e.AllowTrace
	if e.Latency != nil {
		x.Latency = accounts.Latency{Subject: string(e.Latency.Results), Sampling: int(e.Latency.Sampling)}
	}
	switch e.ResponseType {
	case jwt.ResponseTypeStream:
		x.Answers = accounts.Stream
	case jwt.ResponseTypeChunked:
		x.Answers = accounts.Chunked
	}
	return x
}

func importOf(im *jwt.Import) (i imported, err error) {
	i.Service, i.Account, i.Subject, i.Share = im.IsService(), im.Account, string(im.Subject), im.Share
	i.AllowTrace = im.AllowTrace
	if !nkeys.IsValidPublicAccountKey(im.Account) {
		return i, errors.New("that is not the public key of an account")
	}
	old := im.GetTo()
	switch {
	case im.LocalSubject != "":
		i.To = string(im.LocalSubject)
	case old == "":
	case i.Service: // in older JWTs, a service import has the exporter's subject in To and the local subject in Subject
		i.Subject, i.To = old, i.Subject
	default:
		i.To = strings.TrimSuffix(old, ".") + "." + i.Subject
	}
	if i.To == i.Subject {
		i.To = ""
	}
	if im.Token != "" {
		if i.activation, err = jwt.DecodeActivationClaims(im.Token); err != nil {
			return i, fmt.Errorf("its activation token can not be read: %w", err)
		}
	}
	_, err = i.Route("A")
	return i, err
}

// streamLimits returns an account's JetStream limits, or nil if it has no JetStream.
func streamLimits(l *jwt.OperatorLimits) *jetstream.AccountLimits {
	if !l.IsJSEnabled() {
		return nil
	}
	if len(l.JetStreamTieredLimits) == 0 {
		return tierLimits(l.JetStreamLimits)
	}
	limits := tierLimits(l.JetStreamTieredLimits["R1"]) // the tier R1 covers unreplicated streams; if the JWT has no limits for it, they get no resources
	limits.Tiers = map[int]*jetstream.AccountLimits{}
	for replicas := 1; replicas <= requests.MaxReplicas; replicas++ {
		if tier, ok := l.JetStreamTieredLimits[api.TierName(replicas)]; ok {
			limits.Tiers[replicas] = tierLimits(tier)
		}
	}
	return limits
}

func tierLimits(js jwt.JetStreamLimits) *jetstream.AccountLimits {
	return &jetstream.AccountLimits{
		MaxMemory: limit64(js.MemoryStorage), MaxStore: limit64(js.DiskStorage),
		MaxStreams: max(limit(js.Streams), 0), MaxConsumers: max(limit(js.Consumer), 0), MaxAckPending: max(limit(js.MaxAckPending), 0),
		MaxMemoryStream: max(js.MemoryMaxStreamBytes, 0), MaxStoreStream: max(js.DiskMaxStreamBytes, 0), NeedMaxBytes: js.MaxBytesRequired,
	}
}

// limit converts a count in a JWT like limit64, and caps it so that it fits an int on 32-bit
// machines.
func limit(n int64) int { return int(min(limit64(n), math.MaxInt)) }

// limit64 converts a limit from a JWT, where a negative value is unlimited and 0 allows nothing.
// The result follows the convention of the broker and JetStream, where 0 is unlimited and a
// negative value allows nothing.
func limit64(n int64) int64 {
	switch {
	case n < 0:
		return 0
	case n == 0:
		return -1
	}
	return n
}

// valid returns the first problem with the claims, ignoring expiry.
func valid(c jwt.Claims) error {
	found := jwt.CreateValidationResults()
	c.Validate(found)
	return cmp.Or(append(found.Errors(), nil)...)
}

// unixTime converts a time in a claim. 0 becomes the zero time.
func unixTime(unix int64) time.Time {
	if unix == 0 {
		return time.Time{}
	}
	return time.Unix(unix, 0)
}
