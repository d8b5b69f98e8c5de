// Package deliver tests that exports and imports with `deliver` reach subscribers. law_test.go has the law and its
// random histories. The other files have one test for each rule of docs/reference/deliver.md.
package deliver
