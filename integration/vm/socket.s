# For the case `apparmor`: calls socket(FAMILY, TYPE, 0) in a way that gets around a simple seccomp rule.
# Exits with the errno, or with 0 if it got a socket.
    .globl _start
_start:
.ifdef SOCKETCALL
    # 32 bits: the arguments are in memory, which seccomp cannot read.
    push $0
    push $TYPE
    push $FAMILY
    mov $102, %eax          # socketcall
    mov $1, %ebx            # SYS_SOCKET
    mov %esp, %ecx
    int $0x80
    xor %ebx, %ebx
    neg %eax
    cmovns %eax, %ebx
    mov $1, %eax            # exit
    int $0x80
.else
    # 64 bits: seccomp sees the upper half of the family, and the kernel ignores it.
    mov $FAMILY, %edi
.if FAMILY != 2             # AF_INET shows that ordinary calls work.
    bts $32, %rdi
.endif
    mov $TYPE, %esi
    xor %edx, %edx
    mov $41, %eax           # socket
    syscall
    xor %edi, %edi
    neg %eax
    cmovns %eax, %edi
    mov $60, %eax           # exit
    syscall
.endif
