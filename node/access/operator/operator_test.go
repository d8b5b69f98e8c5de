package operator

import (
	"encoding/base64"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/optest"
)

func claimsOf(t testing.TB, token string) *jwt.OperatorClaims {
	t.Helper()
	c, err := jwt.DecodeOperatorClaims(token)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func trusting(t testing.TB, o *optest.Operator) *Trust {
	return NewTrust([]*jwt.OperatorClaims{claimsOf(t, o.JWT)}, nil)
}

func account(t testing.TB, trust *Trust, a *optest.Account) *Account {
	t.Helper()
	got, err := trust.Account(a.JWT)
	if err != nil {
		t.Fatal(err)
	}
	return got
}

// says reports whether err contains text. An empty text requires a nil error.
func says(err error, text string) bool {
	return text == "" && err == nil || text != "" && err != nil && strings.Contains(err.Error(), text)
}

func TestTrust(t *testing.T) {
	signing, signingKey := optest.Pair(t, nkeys.PrefixByteOperator)
	lax := optest.NewOperator(t, func(c *jwt.OperatorClaims) { c.SigningKeys.Add(signingKey) })
	other := optest.NewOperator(t)
	strict := optest.NewOperator(t, func(c *jwt.OperatorClaims) {
		c.SigningKeys.Add(signingKey)
		c.StrictSigningKeyUsage = true
	})
	byOperator, stranger, strictly := lax.Account("A"), other.Account("A"), strict.Account("A")
	strict.SignWith(signing)
	bySigningKey := strict.Account("B")
	const foreign = "which is not a trusted operator key"
	for name, c := range map[string]struct {
		trust *Trust
		token string
		want  string
	}{
		"operator":                         {trusting(t, lax), byOperator.JWT, ""},
		"another operator":                 {trusting(t, lax), stranger.JWT, foreign},
		"signing key":                      {trusting(t, strict), bySigningKey.JWT, ""},
		"operator that needs signing keys": {trusting(t, strict), strictly.JWT, foreign},
		"trusted key":                      {NewTrust(nil, []string{other.Key}), stranger.JWT, ""},
		"not trusted key":                  {NewTrust(nil, []string{other.Key}), byOperator.JWT, foreign},
		"a user":                           {trusting(t, lax), byOperator.User("al").JWT, "not account claim"},
		"changed":                          {trusting(t, lax), byOperator.JWT[:len(byOperator.JWT)-4] + "AAAA", "verification"},
		"nothing":                          {trusting(t, lax), "", "can not be read"},
	} {
		if _, err := c.trust.Account(c.token); !says(err, c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}

	// With strict signing key usage, accounts must sign their users with signing keys.
	a, b := account(t, trusting(t, lax), byOperator), account(t, trusting(t, strict), bySigningKey)
	now := time.Now()
	for _, c := range []struct {
		a    *Account
		u    *optest.User
		want string
	}{{a, byOperator.User("al"), ""}, {b, bySigningKey.User("al"), "may not sign users"}} {
		if _, err := admit(t, c.a, c.u, now); !says(err, c.want) {
			t.Errorf("%v, want %q", err, c.want)
		}
	}
}

// admit logs the user in over TCP, from 10.1.2.3.
func admit(t testing.TB, a *Account, u *optest.User, now time.Time, edit ...func(*broker.Login)) (*broker.Admission, error) {
	t.Helper()
	sig, err := u.Pair.Sign([]byte("nonce"))
	if err != nil {
		t.Fatal(err)
	}
	l := &broker.Login{JWT: u.JWT, Signature: base64.RawURLEncoding.EncodeToString(sig), Nonce: "nonce", ConnType: broker.ConnStandard, IP: "10.1.2.3"}
	for _, fn := range edit {
		fn(l)
	}
	claims, key, err := ReadUser(l.JWT)
	if err != nil {
		return nil, err
	}
	if key != a.Key {
		t.Fatalf("the user is of account %s", key)
	}
	return a.Admit(l, claims, now)
}

func TestAdmit(t *testing.T) {
	op := optest.NewOperator(t)
	signing, signingKey := optest.Pair(t, nkeys.PrefixByteAccount)
	unknown, _ := optest.Pair(t, nkeys.PrefixByteAccount)
	made := op.Account("APP", func(c *jwt.AccountClaims) {
		c.SigningKeys.Add(signingKey)
		c.DefaultPermissions.Pub.Allow.Add("by.default")
		c.Tags.Add("x:y")
	})
	now := time.Date(2031, 5, 6, 23, 30, 0, 0, time.UTC)
	edited := func(fn func(*jwt.UserClaims)) *optest.User { return made.User("al", fn) }
	hours := func(start, end, place string) *optest.User {
		return edited(func(c *jwt.UserClaims) { c.Times, c.Locale = []jwt.TimeRange{{Start: start, End: end}}, place })
	}
	revoked, old := made.User("eve"), made.User("old")
	made.Edit(func(c *jwt.AccountClaims) {
		c.RevokeAt(revoked.Key, time.Now().Add(time.Minute))
		c.RevokeAt(old.Key, time.Now().Add(-time.Hour)) // this revocation is older than the user's JWT, so it does not apply
	})
	a := account(t, trusting(t, op), made)
	unsigned := func(l *broker.Login) { l.Signature = "" }
	for name, c := range map[string]struct {
		u       *optest.User
		edit    func(*broker.Login)
		want    string
		expires time.Time
	}{
		"user":                       {u: made.User("al")},
		"user of a signing key":      {u: made.SignedBy(signing, "al")},
		"user of another key":        {u: made.SignedBy(unknown, "al"), want: "may not sign users"},
		"no signature":               {u: made.User("al"), edit: unsigned, want: "nonce is not signed"},
		"another nonce":              {u: made.User("al"), edit: func(l *broker.Login) { l.Nonce = "n" }, want: "nonce is not signed"},
		"bearer":                     {u: edited(func(c *jwt.UserClaims) { c.BearerToken = true }), edit: unsigned},
		"revoked":                    {u: revoked, want: "has revoked"},
		"revoked, then signed again": {u: old},
		"expires":                    {u: made.User("al", optest.Expires(now.Add(time.Hour))), expires: now.Add(time.Hour)},
		"expired":                    {u: made.User("al", optest.Expires(now)), want: "has expired"},
		"not yet":                    {u: edited(func(c *jwt.UserClaims) { c.NotBefore = now.Unix() + 1 }), want: "not valid before"},
		"network":                    {u: edited(func(c *jwt.UserClaims) { c.Src.Add("192.168.0.0/16", "10.1.0.0/16") })},
		"another network":            {u: edited(func(c *jwt.UserClaims) { c.Src.Add("10.2.0.0/16") }), want: "may not connect from 10.1.2.3"},
		"network, in the process":    {u: edited(func(c *jwt.UserClaims) { c.Src.Add("0.0.0.0/0") }), edit: func(l *broker.Login) { l.IP = "" }, want: "may not connect from"},
		"connection type":            {u: edited(func(c *jwt.UserClaims) { c.AllowedConnectionTypes.Add("MQTT", "standard") })},
		"another connection type":    {u: edited(func(c *jwt.UserClaims) { c.AllowedConnectionTypes.Add("MQTT") }), want: "may connect as MQTT only"},
		"unknown connection type":    {u: edited(func(c *jwt.UserClaims) { c.AllowedConnectionTypes.Add("PIGEON") }), want: "may connect as PIGEON only"},
		"hours":                      {u: hours("08:00:00", "23:45:00", ""), expires: now.Add(15 * time.Minute)},
		"other hours":                {u: hours("08:00:00", "23:30:00", ""), want: "time of day"},
		"hours that pass midnight":   {u: hours("22:00:00", "06:00:00", ""), expires: now.Add(6*time.Hour + 30*time.Minute)},
		"hours of another time zone": {u: hours("01:00:00", "02:00:00", "Europe/Berlin"), expires: now.Add(30 * time.Minute)},
		"proxy":                      {u: edited(func(c *jwt.UserClaims) { c.ProxyRequired = true }), want: "proxy"},
	} {
		edit := func(*broker.Login) {}
		if c.edit != nil {
			edit = c.edit
		}
		adm, err := admit(t, a, c.u, now, edit)
		if !says(err, c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
			continue
		}
		if err == nil && (!adm.Expires.Equal(c.expires) || adm.User.Account != made.Key || adm.User.NKey != c.u.Key || !slices.Equal(adm.User.Permissions.Publish.Allow, []string{"by.default"})) {
			t.Errorf("%s: %+v of %+v", name, adm, adm.User)
		}
	}
	for name, c := range map[string]struct {
		edit func(*jwt.AccountClaims)
		want error
	}{
		"all users revoked": {func(c *jwt.AccountClaims) { c.RevokeAt(jwt.All, time.Now().Add(time.Minute)) }, broker.ErrRevoked},
		"account expired":   {func(c *jwt.AccountClaims) { c.Expires = now.Unix() }, broker.ErrAccountExpired},
	} {
		changed := op.Account("B", c.edit)
		if _, err := admit(t, account(t, trusting(t, op), changed), changed.User("al"), now); !errors.Is(err, c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
	strict := op.Account("B", func(c *jwt.AccountClaims) { c.Limits.DisallowBearer = true })
	if _, err := admit(t, account(t, trusting(t, op), strict), strict.User("al", func(c *jwt.UserClaims) { c.BearerToken = true }), now); !says(err, "no bearer tokens") {
		t.Error(err)
	}
}

func TestLimitsOfUsers(t *testing.T) {
	op := optest.NewOperator(t)
	made := op.Account("A")
	a := account(t, trusting(t, op), made)
	u := made.User("al", func(c *jwt.UserClaims) {
		c.Limits.Subs, c.Limits.Payload = 0, 7
		c.Pub.Allow.Add("a.>", "b.>.c")
		c.Sub.Allow.Add("..", "x q")
		c.Sub.Allow = c.Sub.Allow[1:]
		c.Resp = &jwt.ResponsePermission{MaxMsgs: 3, Expires: time.Second}
	})
	adm, err := admit(t, a, u, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	want := &broker.Permissions{
		Publish: broker.SubjectPermission{Allow: []string{"a.>"}}, Subscribe: broker.SubjectPermission{Allow: []string{"x q"}},
		Responses: &broker.ResponsePermission{Max: 3, Expires: time.Second},
	}
	if adm.MaxSubs != -1 || adm.MaxPayload != 7 || !reflect.DeepEqual(adm.User.Permissions, want) {
		t.Errorf("%+v, %+v", adm, adm.User.Permissions)
	}
}

func TestScopes(t *testing.T) {
	op := optest.NewOperator(t)
	signer, key := optest.Pair(t, nkeys.PrefixByteAccount)
	scope := jwt.NewUserScope()
	scope.Key, scope.Role = key, "till"
	made := op.Account("SHOP", func(c *jwt.AccountClaims) {
		c.Tags.Add("town:bonn")
		c.SigningKeys.AddScopedSigner(scope)
	})
	for _, c := range []struct {
		pub, deny []string
		tags      []string
		want      broker.SubjectPermission
		err       string
	}{
		{pub: []string{"$KV.{{tag(bucket)}}.>", "x"}, tags: []string{"bucket:a", "bucket:b", "bucketful:c"}, want: broker.SubjectPermission{Allow: []string{"$KV.a.>", "$KV.b.>", "x"}}},
		{pub: []string{"STREAM.KV_{{tag(bucket)}}"}, tags: []string{"bucket:a", "bucket:b"}, want: broker.SubjectPermission{Allow: []string{"STREAM.KV_a", "STREAM.KV_b"}}},
		{pub: []string{"{{name()}}.{{ account-name() }}.{{account-tag(town)}}.{{Account-Subject()}}"}, want: broker.SubjectPermission{Allow: []string{"al.SHOP.bonn." + made.Key}}},
		{pub: []string{"{{tag(a)}}.{{tag(b)}}.{{tag(a)}}"}, tags: []string{"a:1", "a:2", "b:3"}, want: broker.SubjectPermission{Allow: []string{"1.3.1", "2.3.2"}}},
		{pub: []string{"{{tag(bucket)}}.>"}, want: broker.SubjectPermission{Deny: []string{">"}}},
		{pub: []string{"x"}, deny: []string{"{{tag(bucket)}}.>"}, err: "expands to no subject"},
		{pub: []string{"x"}, deny: []string{"{{tag(a)}}.x"}, tags: []string{"a:1", "a:>"}, err: "is malformed"},
		{pub: []string{"x"}, deny: []string{"x q"}, err: "is malformed"},
		{pub: []string{"x.{{tag(a)}}"}, tags: []string{"a:b c", "a:d"}, want: broker.SubjectPermission{Allow: []string{"x.d"}}},
		{pub: []string{"x"}, deny: []string{"x.{{tag(a)}}"}, tags: []string{"a:b c", "a:d"}, err: "contains a space"},
		{pub: []string{"x.{{tag(a)}}"}, tags: []string{"a:b.>"}, want: broker.SubjectPermission{Allow: []string{"x.b.>"}}},
		{pub: []string{"{{tags(bucket)}}"}, err: "is not known"},
		{pub: []string{"{{tag(a)}}.{{tag(b)}}"}, tags: many("a:", 70), err: ""},
		{pub: []string{"{{tag(a)}}.{{tag(b)}}"}, tags: append(many("a:", 70), many("b:", 70)...), err: "more than 4096"},
	} {
		scope.Template.Pub.Allow, scope.Template.Pub.Deny = c.pub, c.deny
		made.Edit()
		a := account(t, trusting(t, op), made)
		adm, err := admit(t, a, made.SignedBy(signer, "al", optest.Scoped(c.tags...)), time.Now())
		if !says(err, c.err) {
			t.Errorf("%v with %v: %v, want %q", c.pub, c.tags, err, c.err)
		}
		if err == nil && c.want.Allow != nil && !reflect.DeepEqual(adm.User.Permissions.Publish, c.want) {
			t.Errorf("%v with %v: %v", c.pub, c.tags, adm.User.Permissions.Publish)
		}
	}
	a := account(t, trusting(t, op), made)
	if _, err := admit(t, a, made.SignedBy(signer, "al"), time.Now()); !says(err, "scoped users require no permissions") {
		t.Errorf("a user with permissions of its own, signed by a key with a scope: %v", err)
	}
}

func TestNamesStayOneToken(t *testing.T) {
	op := optest.NewOperator(t)
	signer, key := optest.Pair(t, nkeys.PrefixByteAccount)
	scope := jwt.NewUserScope()
	scope.Key = key
	scope.Template.Sub.Allow.Add("users.{{name()}}")
	made := op.Account("A", func(c *jwt.AccountClaims) { c.SigningKeys.AddScopedSigner(scope) })
	a := account(t, trusting(t, op), made)
	for name, ok := range map[string]bool{"bob": true, "bob*": true, "bob.smith": false, "*": false, ">": false, "{{tag(x)}}": false} {
		if _, err := admit(t, a, made.SignedBy(signer, name, optest.Scoped()), time.Now()); ok && err != nil || !ok && !says(err, "not one token") {
			t.Errorf("%q: %v", name, err)
		}
	}
	adm, err := admit(t, a, made.SignedBy(signer, "bob smith", optest.Scoped()), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if got := adm.User.Permissions.Subscribe; !reflect.DeepEqual(got, broker.SubjectPermission{Deny: []string{">"}}) {
		t.Errorf("a name with a blank may subscribe to %+v", got)
	}
}

// An account's name is the same for all its users, so it may have several tokens.
func TestAccountNamesKeepTheirDots(t *testing.T) {
	op := optest.NewOperator(t)
	signer, key := optest.Pair(t, nkeys.PrefixByteAccount)
	scope := jwt.NewUserScope()
	scope.Key = key
	scope.Template.Sub.Allow.Add("{{account-name()}}.{{name()}}")
	made := op.Account("shop.example", func(c *jwt.AccountClaims) { c.SigningKeys.AddScopedSigner(scope) })
	adm, err := admit(t, account(t, trusting(t, op), made), made.SignedBy(signer, "bob", optest.Scoped()), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if got := adm.User.Permissions.Subscribe; !reflect.DeepEqual(got, broker.SubjectPermission{Allow: []string{"shop.example.bob"}}) {
		t.Errorf("the user may subscribe to %+v", got)
	}
}

func TestMalformedDenialsRefuseLogins(t *testing.T) {
	op := optest.NewOperator(t)
	made := op.Account("A", func(c *jwt.AccountClaims) { c.DefaultPermissions.Sub.Deny.Add("a.>.b") })
	a := account(t, trusting(t, op), made)
	for name, c := range map[string]struct {
		edit func(*jwt.UserClaims)
		want string
	}{
		"the account's": {func(*jwt.UserClaims) {}, `"a.>.b" is malformed`},
		"the user's":    {func(c *jwt.UserClaims) { c.Pub.Deny.Add("ok", "c\td") }, `"c\td" is malformed`},
		"well-formed":   {func(c *jwt.UserClaims) { c.Sub.Deny.Add("a.> workers") }, ""},
	} {
		if _, err := admit(t, a, made.User("al", c.edit), time.Now()); !says(err, c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

// When an exporting account gets a new JWT, the broker sees it before the importing account's
// options are recomputed. A private export must stay inaccessible during that time, even if a
// public export overlaps it.
func TestPrivateExports(t *testing.T) {
	op := optest.NewOperator(t)
	trust, exporter, importer := trusting(t, op), op.Account("A"), op.Account("B")
	private := jwt.Export{Subject: "secret.>", Type: jwt.Stream, TokenReq: true}
	public, revoked := private, private
	public.TokenReq = false
	revoked.RevokeAt(importer.Key, time.Now().Add(time.Minute))
	overlap := jwt.Export{Subject: "*.status", Type: jwt.Stream, AccountTokenPosition: 1}
	exporting := func(list jwt.Exports) *Account {
		exporter.Edit(func(c *jwt.AccountClaims) { c.Exports = list })
		return account(t, trust, exporter)
	}
	for name, c := range map[string]struct {
		seen, now     jwt.Exports // the exports from which the importer's options were computed, and the exports that the broker has now
		subject, upTo jwt.Subject // the imported subject, and the subject that the activation token grants
		want          bool
	}{
		"overlap":                  {jwt.Exports{&overlap, &private}, jwt.Exports{&overlap, &private}, "secret.status", "", false},
		"overlap with a token":     {jwt.Exports{&overlap, &private}, jwt.Exports{&overlap, &private}, "secret.status", "secret.*", true},
		"added":                    {nil, jwt.Exports{&private}, "secret.a", "", false},
		"added with a revocation":  {nil, jwt.Exports{&revoked}, "secret.a", "secret.a", false},
		"made private":             {jwt.Exports{&public}, jwt.Exports{&private}, "secret.a", "", false},
		"made private with token":  {jwt.Exports{&public}, jwt.Exports{&private}, "secret.a", "secret.a", true},
		"token for fewer subjects": {jwt.Exports{&private}, jwt.Exports{&private}, "secret.>", "secret.*", false},
	} {
		im := &jwt.Import{Account: exporter.Key, Subject: c.subject, Type: jwt.Stream}
		if c.upTo != "" {
			token := jwt.NewActivationClaims(importer.Key)
			token.ImportSubject, token.ImportType = c.upTo, jwt.Stream
			var err error
			if im.Token, err = token.Encode(exporter.Pair); err != nil {
				t.Fatal(err)
			}
		}
		importer.Edit(func(c *jwt.AccountClaims) { c.Imports = jwt.Imports{im} })
		v := account(t, trust, importer).View(func(string) *Account { return exporting(c.seen) }, time.Now())
		offer := exporting(c.now).View(nil, time.Now()).ExportIndex()
		if got := len(v.Imports) > 0 && offer.Grants(&v.Imports[0], importer.Key) != nil; got != c.want {
			t.Errorf("%s: granted %v, problems %v", name, got, v.Problems)
		}
	}
}

func many(prefix string, n int) (tags []string) {
	for i := range n {
		tags = append(tags, prefix+strings.Repeat("x", i+1))
	}
	return tags
}

// old rewrites an import into the form that older tools write, with the deprecated field To.
func old(im jwt.Import, to jwt.Subject) jwt.Import {
	im.To = to //nolint:staticcheck // old tools still write the field
	return im
}

func TestView(t *testing.T) {
	op := optest.NewOperator(t)
	signer, signingKey := optest.Pair(t, nkeys.PrefixByteAccount)
	now := time.Now()
	importer := op.Account("IMPORTER")
	exporter := op.Account("EXPORTER", func(c *jwt.AccountClaims) {
		c.SigningKeys.Add(signingKey)
		c.Trace = &jwt.MsgTrace{Destination: "traces", Sampling: 7}
		c.Exports.Add(
			&jwt.Export{Subject: "open.*", Type: jwt.Stream},
			&jwt.Export{
				Subject: "ask", Type: jwt.Service, ResponseType: jwt.ResponseTypeChunked, ResponseThreshold: time.Second, AllowTrace: true,
				Latency: &jwt.ServiceLatency{Sampling: 50, Results: "took"},
			},
			&jwt.Export{Subject: "private.>", Type: jwt.Stream, TokenReq: true},
			&jwt.Export{Subject: "my.*", Type: jwt.Stream, TokenReq: true, AccountTokenPosition: 2},
		)
	})
	token := func(by nkeys.KeyPair, expires int64) string {
		c := jwt.NewActivationClaims(importer.Key)
		c.ImportSubject, c.ImportType, c.Expires = "private.>", jwt.Stream, expires
		if by != exporter.Pair {
			c.IssuerAccount = exporter.Key
		}
		text, err := c.Encode(by)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	trust := trusting(t, op)
	from := account(t, trust, exporter)
	want := accounts.Export{
		Subject: "ask", Service: true, Answers: accounts.Chunked, Threshold: time.Second, AllowTrace: true, Latency: accounts.Latency{Subject: "took", Sampling: 50},
	}
	if v := from.View(nil, now); !reflect.DeepEqual(v.Exports[0], want) || len(v.Exports) != 4 || v.TraceDest != "traces" || v.TraceSampling != 7 {
		t.Errorf("%+v", v)
	}
	later := now.Add(time.Hour).Unix()
	stranger, _ := optest.Pair(t, nkeys.PrefixByteAccount)
	stream := accounts.Import{Account: exporter.Key, Subject: "private.a", Activated: true}
	for name, c := range map[string]struct {
		im    jwt.Import
		want  accounts.Import
		err   string
		until int64
	}{
		"stream":                   {im: jwt.Import{Subject: "open.a", Type: jwt.Stream}, want: accounts.Import{Account: exporter.Key, Subject: "open.a"}},
		"stream, elsewhere":        {im: jwt.Import{Subject: "open.*", LocalSubject: "here.$1", Type: jwt.Stream}, want: accounts.Import{Account: exporter.Key, Subject: "open.*", To: "here.$1"}},
		"stream, with a prefix":    {im: old(jwt.Import{Subject: "open.*", Type: jwt.Stream}, "here"), want: accounts.Import{Account: exporter.Key, Subject: "open.*", To: "here.open.*"}},
		"service":                  {im: jwt.Import{Subject: "ask", LocalSubject: "here", Type: jwt.Service, Share: true}, want: accounts.Import{Service: true, Account: exporter.Key, Subject: "ask", To: "here", Share: true}},
		"service, the old way":     {im: old(jwt.Import{Subject: "here", Type: jwt.Service}, "ask"), want: accounts.Import{Service: true, Account: exporter.Key, Subject: "ask", To: "here"}},
		"by its place":             {im: jwt.Import{Subject: jwt.Subject("my." + importer.Key), Type: jwt.Stream}, want: accounts.Import{Account: exporter.Key, Subject: "my." + importer.Key}},
		"no token":                 {im: jwt.Import{Subject: "private.a", Type: jwt.Stream}, err: "it is private"},
		"token":                    {im: jwt.Import{Subject: "private.a", Type: jwt.Stream, Token: token(exporter.Pair, 0)}, want: stream},
		"token of a signing key":   {im: jwt.Import{Subject: "private.a", Type: jwt.Stream, Token: token(signer, later)}, want: stream, until: later},
		"token of another account": {im: jwt.Import{Subject: "private.a", Type: jwt.Stream, Token: token(stranger, 0)}, err: "not a signing key"},
		"token that has expired":   {im: jwt.Import{Subject: "private.a", Type: jwt.Stream, Token: token(exporter.Pair, 1)}, err: "has expired"},
		"no account's key":         {im: jwt.Import{Account: "../other?x=1", Subject: "x", Type: jwt.Stream}, err: "not the public key"},
		"mapping function":         {im: jwt.Import{Subject: "a.{{split(1,-)}}.*", LocalSubject: "b.*", Type: jwt.Service}, err: "no mapping functions"},
		"account not there":        {im: jwt.Import{Account: op.Account("GONE").Key, Subject: "x", Type: jwt.Stream}, err: "not loaded"},
	} {
		if c.im.Account == "" {
			c.im.Account = exporter.Key
		}
		importer.Edit(func(ac *jwt.AccountClaims) { ac.Imports = jwt.Imports{&c.im} })
		lookup := func(key string) *Account {
			if key == exporter.Key {
				return from
			}
			return nil
		}
		v := account(t, trust, importer).View(lookup, now)
		if c.err != "" {
			if len(v.Imports) > 0 || len(v.Problems) != 1 || !says(v.Problems[0], c.err) {
				t.Errorf("%s: %+v", name, v)
			}
			continue
		}
		if len(v.Problems) > 0 || len(v.Imports) != 1 || v.Imports[0] != c.want || c.until != 0 && v.Until.Unix() != c.until {
			t.Errorf("%s: %+v", name, v)
		}
	}
	exporter.Edit(func(c *jwt.AccountClaims) {
		for _, e := range c.Exports {
			e.RevokeAt(importer.Key, now.Add(time.Minute))
		}
	})
	importer.Edit(func(c *jwt.AccountClaims) {
		c.Imports = jwt.Imports{{Account: exporter.Key, Subject: "private.a", Type: jwt.Stream, Token: token(exporter.Pair, 0)}}
	})
	revoking := account(t, trust, exporter)
	if v := account(t, trust, importer).View(func(string) *Account { return revoking }, now); len(v.Imports) > 0 || !says(v.Problems[0], "revoked") {
		t.Errorf("revoked activation: %+v", v)
	}
}

func TestJetStreamOfAccounts(t *testing.T) {
	op := optest.NewOperator(t)
	for name, c := range map[string]struct {
		limits jwt.OperatorLimits
		want   *jetstream.AccountLimits
	}{
		"none": {},
		"disk": {
			jwt.OperatorLimits{DiskStorage: 100, Streams: 5, Consumer: 10, MaxAckPending: 7, DiskMaxStreamBytes: 50, MaxBytesRequired: true},
			&jetstream.AccountLimits{MaxMemory: -1, MaxStore: 100, MaxStreams: 5, MaxConsumers: 10, MaxAckPending: 7, MaxStoreStream: 50, NeedMaxBytes: true},
		},
		"more than 32 bits": {jwt.OperatorLimits{MemoryStorage: 3 << 30, DiskStorage: 4 << 30}, &jetstream.AccountLimits{MaxMemory: 3 << 30, MaxStore: 4 << 30}},
		"everything":        {jwt.OperatorLimits{MemoryStorage: -1, DiskStorage: -1, Streams: -1, Consumer: -1}, &jetstream.AccountLimits{}},
		"tiers": {
			jwt.OperatorLimits{JetStreamTieredLimits: jwt.JetStreamTieredLimits{"R1": {DiskStorage: 9}, "R3": {DiskStorage: 7}}},
			&jetstream.AccountLimits{MaxMemory: -1, MaxStore: 9, Tiers: map[int]*jetstream.AccountLimits{1: {MaxMemory: -1, MaxStore: 9}, 3: {MaxMemory: -1, MaxStore: 7}}},
		},
		"other tier": {
			jwt.OperatorLimits{JetStreamTieredLimits: jwt.JetStreamTieredLimits{"R3": {DiskStorage: 7}}},
			&jetstream.AccountLimits{MaxMemory: -1, MaxStore: -1, Tiers: map[int]*jetstream.AccountLimits{3: {MaxMemory: -1, MaxStore: 7}}},
		},
	} {
		a := op.Account("A", func(ac *jwt.AccountClaims) {
			ac.Limits.JetStreamLimits, ac.Limits.JetStreamTieredLimits = c.limits.JetStreamLimits, c.limits.JetStreamTieredLimits
		})
		if got := account(t, trusting(t, op), a).JetStream; !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}
