package harness

import "testing"

// Check ends the test at an error.
func Check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Need(f())(t) is what f returns, and ends the test if that is an error.
func Need[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		Check(t, err)
		return value
	}
}

// Size selects the size of a test: the short form with -short, and else the long one.
func Size[T any](short, long T) T {
	if testing.Short() {
		return short
	}
	return long
}
