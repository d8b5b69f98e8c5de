package broker

import "testing"

func TestReplyPrefixHidesNoDeniedSubjectFromARollup(t *testing.T) {
	var p perms
	p.pub.Deny = []string{"price.tea"}
	for pattern, want := range map[string]bool{
		"price.*": false, "_GR_.cluster.server.price.*": false, "_PR_.a.b.price.*": false,
		"stock.*": true, "_GR_.cluster.server.stock.*": true,
	} {
		if got := p.mayPublishAll([]byte(pattern)); got != want {
			t.Errorf("%s: permitted is %v", pattern, got)
		}
	}
}
