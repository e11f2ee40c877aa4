#!/bin/sh
# Prints what a program sees in its container, one `subject: value` in each line. It needs only BusyBox.
# `surroundings` compares the output under Docker and under wharf.

can() {
    subject=$1
    shift
    if "$@" >/dev/null 2>&1; then echo "can $subject: yes"; else echo "can $subject: no"; fi
}

# Prints each line of the input with its first word as a part of the subject.
each() {
    while read -r name value; do echo "$1 $name: $value"; done
}

addresses() {
    nslookup -type=a "$@" | awk '/^Name/ { found = 1 } found && /^Address/ { print $2 }' | sort | xargs
}

name_of() {
    nslookup "$1" | sed -n 's/.*name = //p'
}

tr '\0' '\n' </proc/$$/environ | sed 's/=/ /' | each variable
grep -E '^(Umask|Uid|Gid|Groups|Sig(Blk|Ign)|Cap|NoNewPrivs|Seccomp:|Cpus_allowed_list)' /proc/self/status |
    tr -d : | each status
sed -E '1d; s/^Max //; s/([a-z]) ([a-z])/\1_\2/g' /proc/self/limits | tr -s ' ' | each limit
for file in uid_map gid_map setgroups oom_score_adj loginuid personality; do
    echo "process $file: $(xargs <"/proc/self/$file")"
done
echo "process folder: $PWD"
echo "process nice: $(cut -d ' ' -f 19 /proc/self/stat)"
echo "process cgroups: $(cut -d : -f 3 /proc/self/cgroup | sort -u | xargs)"
echo "process leads its session: $(cut -d ' ' -f 6 /proc/$$/stat | grep -cx $$)"
echo "process parent: $PPID"
echo "process first: $(cat /proc/1/comm)"
for stream in 0 1 2; do echo "stream $stream of the first process: $(stat -Lc %F /proc/1/fd/$stream 2>/dev/null)"; done
echo "console: $(stat -Lc '%F %t,%T' /dev/console 2>/dev/null)"
can "open /dev/stderr" sh -c ': >>/dev/fd/3' 3>&2

find / /etc /dev /dev/pts /run /tmp -maxdepth 1 | sort -u | while read -r path; do
    echo "file $path: $(stat -c '%A %u:%g %t,%T' "$path") $(readlink "$path")"
done
awk '{ split($0, halves, " - "); split(halves[2], source, " "); print $5, source[1], $6 }' /proc/self/mountinfo |
    each mount
df -k /dev /dev/shm | awk 'NR > 1 { print $6, $2 }' | each size
for file in /etc/hosts /etc/hostname /etc/resolv.conf /new /dev/new /dev/shm/new /dev/mqueue/new; do
    can "write $file" sh -c ": >>$file"
done
for id in 65534 65536 1000000; do can "give a file to $id" chown $id:$id /dev/shm/new; done
can "create a device" mknod /dev/shm/null c 1 3
can "create a user namespace" unshare -U true
can "mount" mount -t tmpfs none /tmp
can "set the host name" hostname "$(hostname)"
can "raise its priority" renice -n -1 $$
can "read the kernel's log" dmesg
rm -f /new /dev/new /dev/shm/new /dev/shm/null /dev/mqueue/new

for name in net/ipv4/ip_unprivileged_port_start net/ipv4/ping_group_range net/ipv4/ip_local_port_range \
    net/ipv4/ip_forward net/ipv4/tcp_keepalive_time net/core/somaxconn net/ipv6/conf/lo/disable_ipv6 \
    net/ipv6/conf/eth0/disable_ipv6 kernel/shmmax kernel/sem kernel/domainname fs/mqueue/msg_max; do
    echo "sysctl $name: $(xargs <"/proc/sys/$name")"
done
for link in /sys/class/net/*; do echo "link ${link##*/}: $(cat "$link/mtu")"; done
can "send raw packets" arping -c 1 -w 1 -D -I eth0 "$(hostname -i)"
can "ping" ping -c 1 127.0.0.1
for protocol in tcp udp; do echo "listeners $protocol: $(netstat -ln | grep -c ^$protocol)"; done

# Addresses and host names differ between any two containers, so they are replaced by their meaning.
own=$(ip -4 -o address show eth0 | awk -F '[ /]+' '{ print $4 }')
until caller=$(wget -qO - http://peer/cgi-bin/caller); do sleep 1; done 2>/dev/null
name=$(name_of "$caller")
echo "name of the caller at a peer: $name"
echo "caller has the address of that name: $(wget -qO - "http://peer/cgi-bin/addresses?$name" | grep -cwF "$caller")"
{
    echo "name of the host: $(hostname)"
    echo "name in /etc/hostname: $(cat /etc/hostname)"
    echo "name in full: $(hostname -f)"
    echo "address of the host name: $(hostname -i)"
    echo "address of the host name in DNS: $(addresses "$(hostname).")"
    echo "address of the own service: $(addresses "$SERVICE.")"
    echo "address at 127.0.0.11: $(addresses "$SERVICE." 127.0.0.11)"
    echo "address of the container's name: $(addresses "seen-$SERVICE-1.")"
    echo "address of the service in its network: $(addresses "$SERVICE.seen_default.")"
    echo "name of the own address: $(name_of "$own")"
    awk '!/^#/ { for (field = 2; field <= NF; field++) print $field, $1 }' /etc/hosts | each hosts
    grep '^[a-z]' /etc/resolv.conf | each resolv.conf
} | sed "s/\b$own\b/OWN/g; s/\b$(hostname)\b/HOST/g"
echo "end: reached"
