package resolver

import (
	"errors"
	"strings"
	"testing"
)

func TestPull(t *testing.T) {
	// Each string is a sequence of operations on one account. A digit stands for pushing the JWT
	// issued at that time, and x for deleting the account. JWT 9 is untrusted.
	cases := []struct{ own, other, want string }{
		{"", "1", "1"},
		{"1", "2", "2"},
		{"2", "1", "2"},
		{"1", "", "1"},
		{"1", "9", "1"},
		{"1", "1x", ""},
		{"1", "2x", ""},
		{"2", "1x", "2"},
		{"1x", "1", ""},
		{"1x", "1x2", "2"},
		{"1x1", "1x", "1"},
		{"", "1x1", "1"},
	}
	jwtOf := func(key string, digit byte) string { // makes large JWTs, so that a pull needs several responses
		return token(Token{Subject: key, Issued: int64(digit - '0')}) + strings.Repeat("A", answerSize/3)
	}
	own, other := openDir(t, t.TempDir(), DirOptions{Deletion: KeepDeleted}), openDir(t, t.TempDir(), DirOptions{Deletion: KeepDeleted})
	keys := make([]string, len(cases))
	for i, c := range cases {
		keys[i] = newKey(t)
		for d, history := range map[*Dir]string{own: c.own, other: c.other} {
			for _, step := range []byte(history) {
				if step != 'x' {
					save(t, d, jwtOf(keys[i], step), true)
				} else if err := d.Delete(keys[i]); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	check := func(jwt string) error {
		if tok, _ := Peek(jwt); tok.Issued == 9 {
			return errors.New("not trusted")
		}
		return nil
	}
	for _, want := range []int{6, 0} {
		changes := 0
		if err := own.Pull(t.Context(), other.AnswerPull, check, func(string) { changes++ }); err != nil || changes != want {
			t.Errorf("%d changes, %v; want %d", changes, err, want)
		}
	}
	for i, c := range cases {
		got, err := own.Fetch(t.Context(), keys[i])
		if c.want == "" && !errors.Is(err, ErrUnknown) || c.want != "" && got != jwtOf(keys[i], c.want[0]) {
			t.Errorf("%+v: got %.160q, %v", c, got, err)
		}
	}
}

// A node that has missed a deletion must not restore the account on a node that has applied it.
func TestPullRemembersDeletions(t *testing.T) {
	for _, hadOlder := range []bool{false, true} {
		open := func() *Dir { return openDir(t, t.TempDir(), DirOptions{Deletion: KeepDeleted}) }
		own, current, stale, key := open(), open(), open(), newKey(t)
		if hadOlder {
			save(t, own, token(Token{Subject: key, Issued: 1}), true)
		}
		last := token(Token{Subject: key, Issued: 2})
		save(t, current, last, true)
		save(t, stale, last, true)
		err := current.Delete(key)
		for _, from := range []*Dir{current, stale} {
			err = errors.Join(err, own.Pull(t.Context(), from.AnswerPull, func(string) error { return nil }, func(string) {}))
		}
		if err != nil || !own.Deleted(key) {
			t.Errorf("with an older JWT: %v: deleted: %v, %v", hadOlder, own.Deleted(key), err)
		}
	}
}
