package auth

import (
	"strings"
	"testing"
)

func TestRemedyQuotesTheNameForAShell(t *testing.T) {
	const want = `hub edges set 'King'\''s Lynn' --streams SALES`
	if got := (&Invited{Name: "King's Lynn"}).grant().Remedy("SALES"); !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
