package mosquitto

import (
	"strings"
	"testing"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/topic"
)

const hash = "$6$vmsesl0LIsp5KzrZ$7ZlCMqMnwCwowZIZhV7wMBPxR+Xya1lrMj31B2DXT2UrnD1Ob6TIOdXW+u6T7lJuueUVga2TjRCea+5fOH8eJg=="

func TestParsePasswords(t *testing.T) {
	hashes, skipped := ParsePasswords([]byte("\ufeff# devices\r\npress 7:" + hash + "\r\n\r\nplain:secret\r\nlone\r\npress 7:" + hash))
	if len(hashes) != 1 || hashes["press 7"] != hash {
		t.Errorf("hashes: %v", hashes)
	}
	if len(skipped) != 3 || skipped[0].Line != 4 || skipped[2].Line != 2 || strings.Contains(skipped[0].Error(), "secret") {
		t.Errorf("skipped: %v", skipped)
	}
}

func TestFilesInUTF16(t *testing.T) {
	unmarked := func(text string) string { return strings.Join(strings.Split(text, ""), "\x00") + "\x00" }
	const mark, cause = "\xff\xfe", "like UTF-16 without a byte-order mark"
	passwords := unmarked("press:" + hash + "\r\n")
	if hashes, skipped := ParsePasswords([]byte(mark + passwords)); hashes["press"] != hash || len(skipped) > 0 {
		t.Errorf("passwords with a mark: %v, %v", hashes, skipped)
	}
	if _, skipped := ParsePasswords([]byte(passwords)); len(skipped) == 0 || !strings.Contains(skipped[0].What, cause) {
		t.Errorf("passwords without a mark: %v", skipped)
	}
	if acl, err := ParseACL([]byte(mark + unmarked(list))); err != nil || !acl.For("admin", "a").MayPublish([]byte("x")) {
		t.Errorf("a list with a mark: %v", err)
	}
	if _, err := ParseACL([]byte(unmarked(list))); err == nil || !strings.Contains(err.What, cause) {
		t.Errorf("a list without a mark: %v", err)
	}
}

const list = `topic read public/#
pattern write dev/%c/#
pattern	read	home/%u/+
pattern deny dev/+/firmware

user admin
topic #
topic deny hr/#
user press 7
topic write Hall 1/v1.2
topic read $SYS/broker/uptime
`

func TestRights(t *testing.T) {
	acl, err := ParseACL([]byte(list))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ user, id, topic, want string }{
		{"", "a", "public", "r"},
		{"", "a", "public/x", "r"},
		{"", "a", "dev/a/t", "w"},
		{"", "a", "home//x", ""},
		{"bob", "a", "public/x", ""},
		{"bob", "a", "home/bob/x", "r"},
		{"bob", "a", "dev/b/t", ""},
		{"bob", "a", "dev/a/firmware", ""},
		{"admin", "a", "dev/a/firmware", "rw"},
		{"admin", "a", "hr/pay", ""},
		{"admin", "a", "$SYS/broker/uptime", ""},
		{"press 7", "a", "$SYS/broker/uptime", "r"},
		{"press 7", "a", "Hall 1/v1.2", "w"},
		{"bob", "+", "dev/b/t", ""},
		{"bob", "#", "dev/b", ""},
		{"bob", "b/t", "dev/b/t/x", ""},
		{"bob", "*", "dev/b/t", ""},
		{"bob", "*", "dev/*/t", "w"},
		{"bob", "b.t", "dev/b/t/x", ""},
		{"bob", "%u", "dev/bob/t", ""},
		{"+", "a", "home/bob/x", ""},
	} {
		r, subject, got := acl.For(c.user, c.id), topic.AppendSubject(nil, c.topic), ""
		if r.MayReceive(subject) {
			got += "r"
		}
		if r.MayPublish(subject) {
			got += "w"
		}
		if got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

// A client must not escape a denial by choosing its ID.
func TestDenialWithoutItsValue(t *testing.T) {
	acl, _ := ParseACL([]byte("pattern #\npattern deny locked/%c"))
	if acl.For("bob", "a/b").MayPublish([]byte("locked.a.b")) || !acl.For("bob", "a").MayPublish([]byte("locked.b")) {
		t.Error("the denial does not hold")
	}
}

func TestBadLines(t *testing.T) {
	for _, line := range []string{"topics a", "topic", "user", "topic denied a/#", "topic read a/#/b", "pattern a+"} {
		if _, err := ParseACL([]byte("\n" + line)); err == nil || err.Line != 2 {
			t.Errorf("%q: %v", line, err)
		}
	}
}

func TestPastedFiles(t *testing.T) {
	for _, text := range []string{"# all\rtopic #\rtopic deny hr\r", "topic #\ntopic deny\u00a0hr"} {
		acl, err := ParseACL([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		if r := acl.For("", "a"); !r.MayPublish([]byte("pos")) || r.MayPublish([]byte("hr")) {
			t.Errorf("%q is misread", text)
		}
	}
	if hashes, skipped := ParsePasswords([]byte("a:" + hash + "\rb:" + hash)); len(hashes) != 2 {
		t.Errorf("hashes %v, skipped %v", hashes, skipped)
	}
}

// A line's topic is no subscription, so $share is a level like any other.
func TestShareIsOneLevel(t *testing.T) {
	acl, err := ParseACL([]byte("pattern %c/data/#\npattern %u/x/#\npattern deny %c/data/key\ntopic $share/#\ntopic $share/+/jobs/#\n" +
		"pattern $share/+/%u/#\ntopic $share/g\ntopic caf\xe9/#\npattern caf\xe9/%c"))
	if err != nil {
		t.Fatal(err)
	}
	for _, user := range []string{"", "bob", "$share"} {
		r := acl.For(user, "$share")
		for _, subject := range []string{"door.open", "jobs.1", "bob.1", "café.1"} {
			if r.MayReceive([]byte(subject)) || r.MayPublish([]byte(subject)) {
				t.Errorf("%q may use %s", user, subject)
			}
		}
	}
	r, own := acl.For("bob", "$share"), []byte("$share.data.1")
	if !r.MayPublish(own) || r.MayPublish([]byte("$share.data.key")) {
		t.Error("the client ID is not one literal level")
	}
}

func TestRepliesNeedALineOfTheirOwn(t *testing.T) {
	acl, _ := ParseACL([]byte("pattern %c/#\nuser all\ntopic #\nuser app\ntopic #\ntopic _INBOX/app/#"))
	for _, c := range []struct {
		user, id, subject string
		want              bool
	}{
		{"all", "a", "_INBOX.x", false},
		{"all", "a", "_R_.x", false},
		{"all", "a", "_other", true},
		{"other", "_INBOX", "_INBOX.x", false},
		{"app", "a", "_INBOX.x", false},
		{"app", "a", "_INBOX.app.1", true},
	} {
		r, stored := acl.For(c.user, c.id), false
		for _, p := range r.Readable(topic.Filter{Subject: ">"}) {
			stored = stored || guard.Matches(p.Allow, c.subject, "") && !guard.Matches(p.Deny, c.subject, "")
		}
		if live := r.MayReceive([]byte(c.subject)); live != c.want || stored != c.want {
			t.Errorf("%+v: live %v, stored %v", c, live, stored)
		}
	}
}

func TestSlipsInDenials(t *testing.T) {
	for line, want := range map[string]int{
		"topic deny hr.>": 1, "topic deny hr/*": 1, "topic deny %u/secret": 1, `topic deny "hr/pay"`: 1,
		"topic deny": 1, "topic deny hr/pay,hr/staff": 1, "topic deny $share/g/hr/#": 1, "user bob # the boss": 1,
		"user press#7": 0, "topic deny deny": 0,
		"topic deny v1.2/#": 0, "pattern deny %u/secret": 0, "topic read a/*": 0,
	} {
		if acl, err := ParseACL([]byte(line)); err != nil || len(acl.Typos) != want {
			t.Errorf("%s: %+v, %v", line, acl, err)
		}
	}
}
