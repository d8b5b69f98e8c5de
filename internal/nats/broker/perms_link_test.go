package broker

import "testing"

// A client's permissions to subscribe apply to the subject inside a reply subject of the link.
func TestPermissionsInsideLinkReplies(t *testing.T) {
	const reply = "_PR_.UP.123456789012._INBOX.a"
	for _, c := range []struct {
		p                SubjectPermission
		subscription     string
		subscribes, gets bool
	}{
		{SubjectPermission{Deny: []string{"other"}}, "_PR_.>", true, true},
		{SubjectPermission{Deny: []string{"_INBOX.>"}}, "_PR_.>", true, false},
		{SubjectPermission{Deny: []string{"_INBOX.>"}}, reply, false, false},
		{SubjectPermission{Deny: []string{"_PR_.>"}}, reply, false, false},
		{SubjectPermission{Allow: []string{"_PR_.>"}}, "_PR_.>", true, false},
		{SubjectPermission{Allow: []string{"_INBOX.>"}}, reply, true, true},
	} {
		p := newPerms(&Permissions{Subscribe: c.p})
		if ok, filter := p.maySubscribe(c.subscription, ""); ok != c.subscribes || ok && !filter {
			t.Errorf("%+v: subscribes: %v, checks each message: %v", c, ok, filter)
		}
		for _, shown := range []string{reply, "jobs.a"} { // an answer, and a consumer's delivery
			pub := &Publisher{to: []byte(reply), subj: []byte(shown)}
			if p.withholds(pub, "") == c.gets {
				t.Errorf("%+v: wrong for %s", c, shown)
			}
		}
	}
}
