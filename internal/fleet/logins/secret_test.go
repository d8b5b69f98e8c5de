package logins

import (
	"fmt"
	"strings"
	"testing"

	"petiole/internal/nats/access/secret"
)

// An edge refuses a plan in which a secret gives other hashes than before.
func TestHashIsFrozen(t *testing.T) {
	const want = "$6$$D+a8uBP9rQoVtm/Rae0/ztX1qfv0+5r1FqYPqbfigB3ZcYzwHQTb48FO7ahIRir4xJi3N13UtIf+KH2z4qHSwg=="
	if got := mustParse(t, key).hash("leeds", "till"); got != want {
		t.Errorf("got %s", got)
	}
}

func TestSoleLine(t *testing.T) {
	hash := secret.FastHash("p")
	secrets := Secrets{"named": mustParse(t, "# presses\npress:"+hash), "bare": mustParse(t, hash), "key": mustParse(t, key)}
	for set, refused := range map[string]bool{
		"press:named":                false,
		"press:bare oven:bare,key":   false,
		"oven:own,missing":           false,
		"oven:named":                 true,
		"press:named oven:key,named": true,
	} {
		if err := secrets.CheckSoleLines(setOf(set)); (err != nil) != refused {
			t.Errorf("%s: %v", set, err)
		}
	}
	if setOf("oven:named").WithHashes("leeds", secrets).Hash("oven", "named") != hash {
		t.Error("a stored plan has lost its password")
	}
	for text, want := range map[string]bool{hash: true, "oven:" + hash: false, secret.FastHash("other"): false, key: false} {
		if mustParse(t, text).DropsName(secrets["named"]) != want {
			t.Errorf("%s: want %v", text, want)
		}
	}
}

func TestDoubt(t *testing.T) {
	const passwordFile, weak = "looks like a password file", "apart from its comments"
	for text, want := range map[string]string{
		key:                         "",
		"# made on: Monday\n" + key: "",
		key + "+/\n" + key + "==":   "",
		"correct horse battery staple and then some":    "",
		"till:" + secret.FastHash("p"):                  "",
		"dairy:hunter2-2019\r\nmeat:hunter2-2020":       passwordFile,
		"# scales\nscale:hunter2" + key:                 passwordFile,
		"scale:{SHA}" + key:                             passwordFile,
		"dairy,hunter2-2019\nmeat,hunter2-2020":         passwordFile,
		"# the key of all tills in the north\nhunter2":  weak,
		"// the key of all tills in the north\nhunter2": weak,
		"hunter2 # the key of all tills in the north":   weak,
		"# put the key of all the tills here":           weak,
	} {
		what, remedy := mustParse(t, text).Doubt()
		if (what == "") != (want == "") || !strings.Contains(what, want) || strings.Contains(what+remedy, "hunter2") {
			t.Errorf("%q: got %q, want %q", text, what, want)
		}
	}
}

func TestRemovedAfter(t *testing.T) {
	var removed []string
	var before *Set
	for _, step := range [][2]string{
		{"till:a vendor:a oven:a", "[]"},
		{"till:a oven:a", "[vendor]"},
		{"till:b", "[vendor oven]"},
		{"till:b vendor:own", "[oven]"},
		{"", "[]"},
		{"till:b", "[]"},
	} {
		next := setOf(step[0])
		removed, before = RemovedAfter(removed, before, next), next
		if fmt.Sprint(removed) != step[1] || next.Following(removed).Digest() != next.Digest() {
			t.Fatalf("%q: removed are %v, want %s", step[0], removed, step[1])
		}
	}
}

func TestLargestSetFitsWithItsRemovedUsers(t *testing.T) {
	a, b := strings.Repeat("a", maxName), strings.Repeat("b", maxName)
	set := many(MaxUsers, a+","+b)
	var named []string
	for i := range 2 * maxRemoved {
		named = append(named, fmt.Sprintf("r%063d", i))
	}
	full := set.Following(RemovedAfter(named, nil, set)).withHashes(func(_, _ string) string { return strings.Repeat("h", maxHash) })
	if size := len(full.Encode()) - len(marshal(set)) + maxSize; size > MaxEncoded || full.Removed()[0] != named[0] {
		t.Errorf("%d bytes, and the first removed user is %s", size, full.Removed()[0])
	}
}
