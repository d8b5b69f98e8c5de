//go:build !windows

package node

import (
	"context"
	"strings"
	"testing"

	"petiole/internal/base/health"
	"petiole/node/ops/admin"
)

// The status is never "well" merely because the link is away for its restart.
func TestStatusDuringARestartOfTheLink(t *testing.T) {
	closing, proceed := make(chan struct{}, 2), make(chan struct{})
	begin := func(*Node) (*Link, error) {
		return &Link{
			Describe: func(*admin.Status) {},
			Problems: func() health.List { return health.List{health.LinkSetup.New("a fault of the link")} },
			Close: func(context.Context) error {
				closing <- struct{}{}
				<-proceed
				return nil
			},
		}, nil
	}
	n, _, _ := startLinked(t, head, begin)
	expect := func(want string) {
		t.Helper()
		if got := n.Status().Problems; len(got) != 1 || !strings.Contains(got[0].Text, want) {
			t.Errorf("problems %+v, want %q", got, want)
		}
	}
	restarted := make(chan error)
	go func() { restarted <- n.RestartLink() }()
	<-closing
	expect("the link restarts")
	close(proceed)
	if err := <-restarted; err != nil {
		t.Fatal(err)
	}
	expect("a fault of the link")
}
