// Linked into the static programs. glibc has these two sources of host names built in. For any other in
// /etc/nsswitch.conf it would load the host's shared libraries, which can crash a program with another glibc.
#include <nss.h>

__attribute__((constructor)) static void use_built_in_name_services(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("services", "files");
}
