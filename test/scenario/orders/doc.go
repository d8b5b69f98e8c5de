// Package orders tests that an order reaches its machine, or that the hub names it. law_test.go has the law, and
// history_test.go its random histories. The other tests cover what those seldom reach.
package orders
