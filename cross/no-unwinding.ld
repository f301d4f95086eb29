/* Extends the default linker script. The C library and its startup files need their unwind tables. */
SECTIONS
{
  /DISCARD/ : { *(EXCLUDE_FILE(*crt*.o *libc.a:* *libgcc*) .eh_frame) }
}
INSERT BEFORE .text;
