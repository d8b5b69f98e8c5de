package requests

import (
	"testing"
	"testing/synctest"
)

// Begin blocks for a client that has MaxResponses responses in progress, but not for other clients.
func TestResponseLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := NewResponseLimiter()
		for range MaxResponses {
			a.Begin(Client{ID: 1}, 0)
		}
		begun := false
		go func() {
			a.Begin(Client{ID: 1}, 0)
			begun = true
		}()
		a.Begin(Client{ID: 2}, 0)
		synctest.Wait()
		if begun || a.Clients() != 2 {
			t.Fatalf("one more answer has begun: %t; %d clients", begun, a.Clients())
		}
		a.End(Client{ID: 2})
		synctest.Wait()
		if begun {
			t.Fatal("the end of another client's answer lets it begin")
		}
		a.End(Client{ID: 1})
		synctest.Wait()
		if !begun {
			t.Fatal("it does not begin when there is room")
		}
		for range MaxResponses {
			a.End(Client{ID: 1})
		}
		if a.Clients() != 0 {
			t.Errorf("%d clients are left", a.Clients())
		}
	})
}

func TestResponseLimiter_AdmitIsBounded(t *testing.T) {
	a, c := NewResponseLimiter(), Client{ID: 1}
	for range MaxAdmitted {
		a.Admit(c, 0)
	}
	if a.Admit(c, 0) || !a.Admit(Client{Server: "b", ID: 1}, 0) {
		t.Error("the bound must hold for each client by itself")
	}
	if a.Begin(c, 0); !a.Admit(c, 0) {
		t.Error("an answer that has begun still counts as waiting")
	}
}

func TestResponseLimiter_AdmitsFewLargeRequests(t *testing.T) {
	a, n := NewResponseLimiter(), 0
	for a.Admit(Client{}, 1<<20) {
		n++
	}
	if a.Begin(Client{}, 1<<20); n != 8 || !a.Admit(Client{}, 1<<20) {
		t.Errorf("%d requests of 1 MiB wait; want 8, and another when one has begun", n)
	}
}
