package logins

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/access/secret"
)

const key = "0123456789abcdef0123456789abcdef"

func mustParse(t testing.TB, text string) *Secret {
	t.Helper()
	s, err := ParseSecret(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// inUTF16 returns an ASCII text as PowerShell saves it.
func inUTF16(text string) string {
	return "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
}

// The value is that of: printf 'password\nleeds\ntill' | openssl dgst -sha256 -hmac KEY
func TestFormulaIsFrozen(t *testing.T) {
	for _, text := range []string{key, key + "\n", "\ufeff" + key + "\r\n", " " + key + " ", inUTF16(key + "\r\n")} {
		if got := mustParse(t, text).Password("leeds", "till"); got != "1cfc3dbb73d5a80d61d88f61e05afee0" {
			t.Errorf("%q gives %s", text, got)
		}
	}
}

func TestParseSecret(t *testing.T) {
	hash := secret.FastHash("p")
	for text, want := range map[string]string{
		key[1:]:          "fewer than 32",
		"":               "fewer than 32",
		"\xf6" + key:     "no text",
		inUTF16(key)[2:]: "like UTF-16 without a byte-order mark",
		inUTF16(strings.Repeat("a", MaxSecret/2)): "more than 256 KiB",
		inUTF16("till:" + hash + "\r\n"):          "",
		strings.Repeat("a", MaxSecret+1):          "more than 256 KiB",
		hash[:60]:                                 "line 1 has no hash",
		"Password hash: " + hash:                  "line 1 has no hash",
		"till:$argon2id$v=19$m=1$salt$" + key:     "line 1 has no hash",
		"a:" + hash + "\n" + key:                  "line 2 has no hash",
		"a:" + hash + "\na:" + hash:               "line 2 has a second hash",
		hash:                                      "",
		"# tills\ntill:" + hash + "\n":            "",
		"a:" + hash + "\r\ntill:" + hash:          "",
	} {
		switch s, err := ParseSecret(text); {
		case err != nil && (want == "" || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), key[1:])):
			t.Errorf("%.80q: got %v, want %q", text, err, want)
		case err == nil && (want != "" || s.hash("leeds", "till") != hash):
			t.Errorf("%.80q gives the hash %q, want %q", text, s.hash("leeds", "till"), want)
		}
	}
}

// setOf reads "till:jan,feb scale:own/MQTT @york".
func setOf(text string) *Set {
	if text == "" {
		return nil
	}
	s := &Set{}
	for word := range strings.FieldsSeq(text) {
		if shop, ok := strings.CutPrefix(word, "@"); ok {
			s.Shop = shop
			continue
		}
		parts := strings.Split(word, "/")
		name, passwords, _ := strings.Cut(parts[0], ":")
		s.Users = append(s.Users, User{Name: name, Passwords: strings.Split(passwords, ","), Types: parts[1:]})
	}
	return s
}

func many(users int, passwords string) *Set {
	var b strings.Builder
	for i := range users {
		fmt.Fprintf(&b, "%064d:%s ", i, passwords)
	}
	return setOf(b.String())
}

func TestValidate(t *testing.T) {
	wide := many(MaxUsers, "jan")
	for i := range wide.Users {
		wide.Users[i].Permissions = &Permissions{Publish: guard.Permission{Allow: strings.Fields(strings.Repeat(key+" ", 40))}}
	}
	for set, want := range map[*Set]string{
		many(MaxUsers, "jan,feb"):     "<nil>",
		many(MaxUsers+1, "jan"):       "501 users",
		many(MaxUsers, "jan,feb,own"): "1500 passwords",
		wide:                          "larger than 512 KiB",
		setOf("till:a,b,c,d,e"):       "5 passwords",
		setOf("till:jan till:feb"):    "listed twice",
		setOf("till:jan,jan"):         "listed twice",
		setOf("till:../jan"):          "names of secrets",
		setOf("\x1b[2J:jan"):          "no name for a user",
		setOf("$guest:jan"):           "no name for a user",
		setOf("till:jan @\x1b"):       "name of the shop",
	} {
		if got := fmt.Sprint(set.Validate()); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestOnlyTheEdgeGetsHashes(t *testing.T) {
	name := strings.Repeat("s", maxName)
	secrets := Secrets{"jan": mustParse(t, key), name: mustParse(t, key+"2")}
	set := many(MaxUsers, "jan,"+name).WithHashes("leeds", secrets)
	user := set.Users[7].Name
	got, err := Decode(set.Encode(), set.Digest())
	if err != nil || !got.SameHashes(set) || !secret.Matches(got.Hash(user, "jan"), secrets["jan"].Password("leeds", user)) {
		t.Fatalf("the edge cannot verify the password: %v", err)
	}
	shown, err := json.Marshal([]any{got, got.Lines(), secrets, fmt.Sprint(secrets)})
	if err != nil || strings.Contains(string(shown), "$6$") || strings.Contains(string(shown), key) {
		t.Errorf("a hash or a secret is shown: %v", err)
	}
	if _, err := Decode(set.Encode(), setOf("till:jan").Digest()); err == nil {
		t.Error("the users of another plan are accepted")
	}
	if _, err := Decode([]byte(`{"users":[],"later":1}`), ""); !errors.Is(err, ErrTooNew) {
		t.Errorf("an unknown setting: %v", err)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(setOf("till:jan,own/MQTT @york").WithHashes("", Secrets{"jan": mustParse(f, key)}).Encode())
	f.Add([]byte(`{"users":[{"user":"a","passwords":["b"]}],"hashes":{"b a":"plain"}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		var claimed Set
		_ = json.Unmarshal(data, &claimed) // Decode must refuse what does not parse
		set, err := Decode(data, claimed.Digest())
		if err != nil {
			return
		}
		for _, hash := range set.hashes {
			if !secret.IsHash(hash) {
				t.Errorf("%q would be a password in plain text", hash)
			}
		}
		if again, err := Decode(set.Encode(), set.Digest()); err != nil || !again.SameHashes(set) {
			t.Errorf("the saved set differs: %v", err)
		}
	})
}

func TestChange(t *testing.T) {
	usage := &Usage{Uses: []Use{{Way: Way{"till", "jan", "STANDARD"}}, {Way: Way{"scale", Own, "MQTT"}}, {Way: Way{"oven", "m1", "MQTT"}}}}
	line := "oven:" + secret.FastHash("warm")
	secrets := Secrets{
		"m1": mustParse(t, line),
		"m2": mustParse(t, line+"\ndeli:"+secret.FastHash("cold")),
		"m3": mustParse(t, "oven:"+secret.FastHash("hot")),
	}
	for _, c := range []struct{ before, next, refused, removal string }{
		{"till:jan", "till:jan,feb", "", ""},
		{"till:jan,feb", "till:jan", "", "password feb of till"},
		{"till:jan,feb", "till:feb", "till", "password jan of till"},
		{"till:feb", "till:mar", "", "password feb of till"}, // that till is locked out already
		{"till:jan", "", "till", "password jan of till"},
		{"till:jan", "till:jan/STANDARD", "", "password jan of till"},
		{"till:jan", "till:jan/MQTT", "till", "password jan of till"},
		{"till:jan/STANDARD", "till:jan", "", ""},
		{"till:jan", "till:jan @leeds", "", ""},
		{"till:jan scale:own", "till:jan scale:own @york", "till", "password jan of till"},
		{"", "scale:jan", "scale", ""},
		{"", "scale:own,jan", "", ""},
		{"scale:own", "", "", ""},
		{"oven:m1", "oven:m2", "", ""},
		{"oven:m1,m2", "oven:m3,m2", "", ""},
		{"oven:m1", "oven:m1 @york", "", ""},
		{"oven:m1", "oven:m2/STANDARD", "oven", "password m1 of oven"},
		{"oven:m1", "oven:m3", "oven", "password m1 of oven"},
		{"oven:m2", "oven:m3", "oven", "password m2 of oven"}, // it has not logged in since m1
	} {
		change, refused := Compare("leeds", setOf(c.before), setOf(c.next), secrets), ""
		for _, u := range change.Refused(usage) {
			refused += u.User
		}
		if refused != c.refused || change.Removal() != c.removal {
			t.Errorf("%+v: refuses %q, and removes %q", c, refused, change.Removal())
		}
	}
}

func TestNarrowed(t *testing.T) {
	for change, want := range map[[2]string]bool{
		{`null`, `{"publish":{"allow":[">"]}}`}:                                                 false,
		{`null`, `{"subscribe":{"allow":["a"]}}`}:                                               true,
		{`{"publish":{"allow":["a.b"]}}`, `null`}:                                               false,
		{`{"publish":{"allow":["a.b"]}}`, `{"publish":{"allow":["a.>"],"deny":["a.c"]}}`}:       false,
		{`{"publish":{"allow":["a.>"]}}`, `{"publish":{"allow":["a.>"],"deny":["*.c"]}}`}:       true,
		{`{"publish":{"deny":["a.>"]}}`, `{"publish":{"deny":["a.b"]}}`}:                        false,
		{`{"subscribe":{"allow":["a q"]}}`, `{"subscribe":{"allow":["a"]}}`}:                    false,
		{`{"subscribe":{"allow":["a"]}}`, `{"subscribe":{"allow":["a q"]}}`}:                    true,
		{`null`, `{"allow_responses":{}}`}:                                                      true,
		{`{"allow_responses":{}}`, `{"allow_responses":{}}`}:                                    false,
		{`{"publish":{"allow":["a"]},"allow_responses":{}}`, `{"publish":{"allow":["a","b"]}}`}: true,
	} {
		sets := [2]*Set{setOf("till:jan"), setOf("till:jan")}
		for i, text := range change {
			if err := json.Unmarshal([]byte(text), &sets[i].Users[0].Permissions); err != nil {
				t.Fatal(err)
			}
		}
		if got := Compare("leeds", sets[0], sets[1], nil).Narrowed() != nil; got != want {
			t.Errorf("%s: narrower: %v", change, got)
		}
	}
}

func TestSummarise(t *testing.T) {
	now := time.Date(2026, 3, 9, 12, 0, 0, 0, time.UTC)
	login := func(addr, name string, ago time.Duration, open bool) Login {
		return Login{Way: Way{"till", name, "STANDARD"}, Addr: addr, Seen: now.Add(-ago), Open: open}
	}
	u := Summarise([]Login{
		login("a", "jan", 2*day, false), login("a", "feb", time.Hour, false), // it has moved to another node
		login("b", "feb", 0, false), login("b", "feb", 0, true), login("b", "mar", 0, true),
		login("c", "feb", day, false), login("d", "feb", day, false), login("e", "jan", 3*day, false),
	}, now)
	got := fmt.Sprint(u.Lines(), u.Uses)
	const want = "[user till: 4 clients with feb, 1 with jan, 1 with mar] [password feb of till is in use by a, b, c and 1 more, last seen today " +
		"password jan of till is in use by e, last seen on 2026-03-06 password mar of till is in use by b, last seen today]"
	if got != want {
		t.Errorf("got %s", got)
	}
}

func TestUsageFitsAFrame(t *testing.T) {
	for _, c := range []struct {
		users, name int
		partial     bool
	}{{MaxUsers, 24, false}, {1024, maxName, true}} {
		var all []Login
		for i := range c.users {
			all = append(all, Login{Way: Way{fmt.Sprintf("%0*d", c.name, i), "jan27", "MQTT"}, Addr: "192.168.100.200", Seen: time.Unix(0, 0)})
		}
		var got Usage
		data := Summarise(all, time.Unix(1e9, 0)).Encode()
		if err := json.Unmarshal(data, &got); err != nil || len(data) > MaxUsage || got.Partial != c.partial || got.Partial == (len(got.Uses) == c.users) {
			t.Errorf("%+v: %d uses in %d bytes, partial: %v, %v", c, len(got.Uses), len(data), got.Partial, err)
		}
	}
}
