# shellcheck shell=bash
# The control groups of a test host, for `private-host` and `host`. A host has a group in each hierarchy, which is the
# root of its cgroup namespace.

# Prints the mount point, the type and the options of each hierarchy of control groups: one for v2, several for v1.
hierarchies() {
    local path type options
    while read -r _ path type options _; do
        case $type in cgroup | cgroup2) echo "$path $type $options" ;; esac
    done </proc/self/mounts
}

# Sets `groups` to the paths of the groups with the name $1.
name_groups() {
    local path
    groups=()
    while read -r path _; do groups+=("$path/$1"); done < <(hierarchies)
}

create_groups() {
    local group file
    mkdir "${groups[@]}"
    for group in "${groups[@]}"; do
        for file in cpuset.cpus cpuset.mems; do
            # A new group of v1 has no processors and no memory nodes.
            if [ -e "$group/tasks" ] && [ -e "$group/$file" ]; then echo "$(<"$group/../$file")" >"$group/$file"; fi
        done
    done
}

# Moves this process into the groups.
join_groups() {
    local group
    for group in "${groups[@]}"; do
        [ ! -d "$group/init" ] || group=$group/init
        echo "$BASHPID" >"$group/cgroup.procs"
    done
}

# Mounts /sys and the hierarchies in $1, the earlier output of `hierarchies`. These file systems show the namespaces in
# which they were mounted.
mount_sys() {
    local path type options
    mount -t sysfs sysfs /sys
    [[ $1 == "/sys/fs/cgroup "* ]] || mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
    while read -r path type options; do
        mount --mkdir -t "$type" -o "$options" "$type" "$path"
        # Like systemd's system.slice. Without it, each thread of a test would weigh as much as all containers together.
        # And in v2, only a group without processes can pass its controllers on.
        if [ -e "$path/cpu.shares" ] || [ "$path" = /sys/fs/cgroup ]; then
            mkdir -p "$path/init"
            echo $$ >"$path/init/cgroup.procs"
        fi
    done <<<"$1"
}

# Sends the signal $1 to all processes in the groups. Each hierarchy lists all of them.
signal_groups() {
    # shellcheck disable=SC2038 # The output has process ids, not names of files.
    find "${groups[@]:0:1}" -name cgroup.procs -exec cat {} + 2>/dev/null | xargs -r kill "-$1" 2>/dev/null || true
}

# Kills the processes in the groups, and removes the groups.
remove_groups() {
    local group
    for _ in {1..1200}; do
        rmdir "${groups[@]}" 2>/dev/null && return
        for group in "${!groups[@]}"; do [ -e "${groups[group]}" ] || unset 'groups[group]'; done
        [ "${#groups[@]}" -gt 0 ] || return 0
        signal_groups KILL
        # In v1, frozen processes do not die.
        find "${groups[@]}" -name freezer.state -exec sh -c 'echo THAWED >"$1"' sh {} \; 2>/dev/null || true
        find "${groups[@]}" -mindepth 1 -depth -type d -delete 2>/dev/null || sleep 0.05
    done
    echo "$0: processes are left in ${groups[*]}" >&2
    return 1
}
